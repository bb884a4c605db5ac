//! Sends arbitrary bytes as gRPC messages.

use std::time::Duration;

use anyhow::Context;
use bytes::{Buf, BufMut, Bytes};
use futures::Stream;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{
    Request, Status,
    client::Grpc,
    codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder},
    transport::Channel,
};

/// How long to wait for a response.
const TIMEOUT: Duration = Duration::from_millis(30);

/// Sends messages to a method and ignores any response.
pub(crate) async fn send(
    channel: Channel,
    method: &str,
    metadata: &[(&'static str, String)],
    messages: impl Stream<Item = Bytes> + Send + 'static,
) -> anyhow::Result<()> {
    let mut request = Request::new(messages);
    for (name, value) in metadata {
        request.metadata_mut().insert(*name, value.parse().context("invalid metadata value")?);
    }
    let path = PathAndQuery::try_from(method)?;
    let mut client = Grpc::new(channel);
    let talk = async {
        if client.ready().await.is_err() {
            return;
        }
        let Ok(answers) = client.streaming(request, path, Raw).await else { return };
        let mut answers = answers.into_inner();
        while let Ok(Some(_)) = answers.message().await {}
    };
    // A timeout is expected: most streams stay open while the node waits for more messages.
    let _ = tokio::time::timeout(TIMEOUT, talk).await;
    Ok(())
}

/// A codec that passes bytes through unchanged.
#[derive(Debug, Clone, Copy)]
struct Raw;

impl Codec for Raw {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, item: Bytes, into: &mut EncodeBuf<'_>) -> Result<(), Status> {
        into.put(item);
        Ok(())
    }
}

impl Decoder for Raw {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(from.copy_to_bytes(from.remaining())))
    }
}
