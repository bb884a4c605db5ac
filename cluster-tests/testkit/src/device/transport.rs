//! The gRPC stream or WebSocket of a scripted device.

use std::{net::IpAddr, time::Duration};

use anyhow::Context;
use bytes::Bytes;
use futures::{SinkExt, StreamExt, stream::SplitStream};
use prost::Message as _;
use rollcall_proto::device::{AttachRequest, AttachResponse, device_service_client::DeviceServiceClient};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tokio_tungstenite::tungstenite::Message;
use tonic::{
    Status, Streaming,
    client::GrpcService,
    codegen::{Body, StdError},
    transport::Endpoint,
};

use super::{ATTACH_PATH, SUBPROTOCOL};
use crate::websocket::{self, WebSocket};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The client's message size limit. It exceeds every limit of a node, so that tests reach the
/// node's limit first.
const MAX_MESSAGE_BYTES: usize = 256 * 1024 * 1024;

/// Outgoing frames are queued without a bound, so that a test can send any number of frames before
/// it reads one.
#[derive(Debug)]
pub(super) enum Transport {
    Grpc {
        up: mpsc::UnboundedSender<AttachRequest>,
        down: Box<Streaming<AttachResponse>>,
    },
    WebSocket {
        up: mpsc::UnboundedSender<Message>,
        down: SplitStream<WebSocket>,
        /// Aborted on drop, which cuts the connection without a close frame.
        writer: JoinSet<()>,
    },
}

impl Transport {
    /// Connects over WebSocket if `url` starts with `ws://`. Otherwise uses gRPC, from the local
    /// address `source`.
    pub(super) async fn connect(
        source: Option<IpAddr>,
        url: &str,
        first: Option<AttachRequest>,
    ) -> anyhow::Result<Self> {
        if let Some(address) = url.strip_prefix("ws://") {
            let headers = format!("sec-websocket-protocol: {SUBPROTOCOL}\r\n");
            let (socket, _) = websocket::connect(address, ATTACH_PATH, &headers).await?;
            let transport = Self::websocket(socket);
            first.into_iter().try_for_each(|first| transport.send(first))?;
            return Ok(transport);
        }
        let endpoint = Endpoint::from_shared(url.to_owned())?.connect_timeout(CONNECT_TIMEOUT);
        Self::grpc(endpoint.local_address(source).connect().await?, first).await
    }

    /// Opens a stream. The `first` frame is sent with the request, as an agent sends its `Hello`.
    pub(super) async fn grpc<C>(channel: C, first: Option<AttachRequest>) -> anyhow::Result<Self>
    where
        C: GrpcService<tonic::body::Body>,
        C::ResponseBody: Body<Data = Bytes, Error: Into<StdError> + Send> + Send + 'static,
    {
        let mut client = DeviceServiceClient::new(channel)
            .max_encoding_message_size(MAX_MESSAGE_BYTES)
            .max_decoding_message_size(MAX_MESSAGE_BYTES);
        let (up, frames) = mpsc::unbounded_channel();
        let frames = futures::stream::iter(first).chain(UnboundedReceiverStream::new(frames));
        let response = client.attach(frames).await.context("the stream was refused")?;
        Ok(Self::Grpc { up, down: Box::new(response.into_inner()) })
    }

    pub(super) fn websocket(socket: WebSocket) -> Self {
        let (mut sink, down) = socket.split();
        let (up, messages) = mpsc::unbounded_channel();
        let mut writer = JoinSet::new();
        writer.spawn(async move {
            // Ignore a write error here. The test observes it when its next send fails. Unlike
            // `forward`, `send_all` sends no close frame when the device is dropped.
            let _ = sink.send_all(&mut UnboundedReceiverStream::new(messages).map(Ok)).await;
        });
        Self::WebSocket { up, down, writer }
    }

    pub(super) fn send(&self, request: AttachRequest) -> anyhow::Result<()> {
        match self {
            Self::Grpc { up, .. } => up.send(request).ok(),
            Self::WebSocket { up, .. } => up.send(Message::Binary(request.encode_to_vec().into())).ok(),
        }
        .context("the connection is closed")
    }

    /// Returns `None` once the node has ended the stream. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<AttachResponse>, Status> {
        let messages = match self {
            Self::Grpc { down, .. } => return down.message().await,
            Self::WebSocket { down, .. } => down,
        };
        while let Some(message) = messages.next().await {
            match message.map_err(|error| Status::unavailable(error.to_string()))? {
                Message::Binary(frame) => {
                    let response = AttachResponse::decode(frame);
                    return response.map(Some).map_err(|error| Status::internal(error.to_string()));
                }
                Message::Close(_) => break,
                Message::Ping(_) | Message::Pong(_) => {}
                other => return Err(Status::internal(format!("expected a binary message, got {other:?}"))),
            }
        }
        Ok(None)
    }

    /// Ends the stream after the queued frames, and reads until the node has ended it too.
    pub(super) async fn close(self) {
        match self {
            Self::Grpc { up, mut down } => {
                drop(up);
                while let Ok(Some(_)) = down.message().await {}
            }
            Self::WebSocket { up, mut down, writer } => {
                // Sending fails only if the connection is already closed.
                let _ = up.send(Message::Close(None));
                while let Some(Ok(_)) = down.next().await {}
                drop(writer);
            }
        }
    }
}
