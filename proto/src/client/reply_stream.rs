//! The caller's end of a [stream](rollcall_session::stream): streamed replies and tunnels.
//!
//! A background task per stream (`reader`) keeps several reads in flight and passes their parts on
//! in order. `writer` does the same for a tunnel's input. `pace` sizes the parts, and `requests`
//! repeats a failed request until the stream must be given up.

mod pace;
mod reader;
mod recovery;
mod requests;
#[cfg(test)]
mod tests;
mod writer;

use std::{
    future::poll_fn,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_session::stream::{self, Request, StreamId, StreamKind};
use tokio::sync::mpsc;
use tokio_stream::Stream;
use tonic::Code;

use self::requests::Requests;
pub use self::{
    requests::{StreamChannel, StreamResponse},
    writer::TunnelWriter,
};
use super::{CallError, Client, nodes::NodeIndex};
use crate::api::{InvokeRequest, InvokeResponse, Outcome, Reason};

/// A reply that arrives in pieces, created by [`Client::stream_reply`] or [`Client::tunnel`].
///
/// Dropping it closes the stream in the background, which stops the device's handler. A tunnel is
/// closed once its [`TunnelWriter`] has been dropped too.
#[derive(Debug)]
pub struct ReplyStream {
    head: InvokeResponse,
    first: Bytes,
    /// `None` once the reply is complete.
    rest: Option<mpsc::Receiver<reader::Item>>,
    error: Option<CallError>,
    /// Closes the stream when a message is sent or all senders are dropped.
    close: Option<mpsc::Sender<()>>,
}

impl Client {
    /// Calls one device, and returns its reply as the handler produces it.
    ///
    /// The request's `timeout` limits the wait for the first piece. After that, the stream continues
    /// through any of the client's nodes, across the device's reconnects. A handler that does not
    /// stream yields its reply as one piece.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::invoke`] if the stream cannot be opened, or if the request is idempotent.
    pub async fn stream_reply(&self, request: InvokeRequest) -> Result<ReplyStream, CallError> {
        let (head, opened) = self.open(request, StreamKind::Reply).await?;
        Ok(ReplyStream::new(head, opened.map(|(requests, _)| (requests, StreamKind::Reply))))
    }

    /// Opens a tunnel to an action such as `tcp:HOST:PORT` of `rollcall-agent`, and returns its two
    /// directions. The request must have no payload.
    ///
    /// # Errors
    ///
    /// Fails like [`Self::invoke`]. The reason is `ACTION_UNKNOWN` if the action is not a tunnel.
    pub async fn tunnel(&self, request: InvokeRequest) -> Result<(ReplyStream, TunnelWriter), CallError> {
        let (head, opened) = self.open(request, StreamKind::Tunnel).await?;
        let Some((requests, Some(max_bytes))) = opened else {
            let message = "the call ran, but opened no tunnel: the device or the node does not support them";
            return Err(CallError::local(
                Code::FailedPrecondition,
                Reason::ActionUnknown,
                Outcome::Executed,
                message,
            ));
        };
        let reader = ReplyStream::new(head, Some((requests.clone(), StreamKind::Tunnel)));
        let writer = TunnelWriter::new(requests, max_bytes, reader.close.clone());
        Ok((reader, writer))
    }

    /// Makes the opening call. If it opens a stream, also returns the size limit of a tunnel's parts.
    async fn open(
        &self,
        mut request: InvokeRequest,
        kind: StreamKind,
    ) -> Result<(InvokeResponse, Option<(Requests, Option<usize>)>), CallError> {
        request.metadata.insert(stream::KEY.to_owned(), kind.to_string());
        // Keep the fields that rules can test.
        let mut template = InvokeRequest {
            namespace: request.namespace.clone(),
            group: request.group.clone(),
            action: request.action.clone(),
            metadata: request.metadata.clone(),
            affinity_key: request.affinity_key.clone(),
            ..InvokeRequest::default()
        };
        let mut head = self.invoke(request).await?;
        let control = head.metadata.remove(stream::KEY).unwrap_or_default();
        let Some((id, max_bytes)) = stream::opened(&control).map_err(|_| requests::unexpected_reply())?
        else {
            return Ok((head, None));
        };
        (template.device_id, template.request_id) = (head.device_id.clone(), head.request_id.clone());
        let channel =
            Arc::new(ThroughNodes { client: self.clone(), template, node: Mutex::new(self.next_node(None)) });
        Ok((head, Some((Requests::new(channel, id), max_bytes))))
    }
}

/// Sends a stream's requests through the nodes of a client.
struct ThroughNodes {
    client: Client,
    template: InvokeRequest,
    /// The node to use until a request fails. With all nodes in turn, any hung node would stall the
    /// stream.
    node: Mutex<NodeIndex>,
}

#[tonic::async_trait]
impl StreamChannel for ThroughNodes {
    async fn send(
        &self,
        request: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<StreamResponse, CallError> {
        let mut call = InvokeRequest { payload, ..self.template.clone() };
        call.metadata.insert(stream::KEY.to_owned(), request.to_string());
        let used = *self.node.lock();
        let reply = self.client.invoke_once(used, call, timeout).await.inspect_err(|_| {
            let mut node = self.node.lock();
            if *node == used {
                *node = self.client.next_node(Some(used));
            }
        })?;
        Ok(StreamResponse::new(reply.metadata.get(stream::KEY).map(String::as_str), reply.payload))
    }
}

impl ReplyStream {
    fn new(mut head: InvokeResponse, opened: Option<(Requests, StreamKind)>) -> Self {
        let first = std::mem::take(&mut head.payload);
        let (rest, close) = opened.map(|(requests, kind)| reader::spawn(requests, kind)).unzip();
        Self { head, first, rest, error: None, close }
    }

    /// Reads the parts of the open stream `id`. For nodes, which read on behalf of their callers.
    #[doc(hidden)]
    pub fn follow(channel: Arc<dyn StreamChannel>, id: StreamId) -> Self {
        Self::new(InvokeResponse::default(), Some((Requests::new(channel, id), StreamKind::Reply)))
    }

    /// Returns the reply's device, content type, metadata and other fields. Its `payload` is empty.
    pub fn head(&self) -> &InvokeResponse {
        &self.head
    }

    /// Returns the next piece, which is never empty, or `None` once the reply is complete.
    ///
    /// # Errors
    ///
    /// Fails, with the outcome `Executed`, if the handler has failed or the stream was cut. Further
    /// calls return the same error.
    ///
    /// # Cancel safety
    ///
    /// No piece is lost if the future is dropped.
    pub async fn next_piece(&mut self) -> Result<Option<Bytes>, CallError> {
        poll_fn(|cx| self.poll_piece(cx)).await
    }

    fn poll_piece(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Bytes>, CallError>> {
        if !self.first.is_empty() {
            return Poll::Ready(Ok(Some(std::mem::take(&mut self.first))));
        }
        if let Some(rest) = &mut self.rest {
            match ready!(rest.poll_recv(cx)) {
                Some(Ok(Some(piece))) => return Poll::Ready(Ok(Some(piece))),
                Some(Ok(None)) => {}
                Some(Err(error)) => self.error = Some(error),
                None => self.error = Some(requests::cut(Reason::Cancelled, "the stream's task has stopped")),
            }
            self.rest = None;
        }
        Poll::Ready(self.error.clone().map_or(Ok(None), Err))
    }

    /// Closes the stream, and waits briefly for the device to confirm. Use this before the process
    /// exits, which would end the background task.
    pub async fn close(self) {
        if let Some(close) = self.close {
            // The channel is full or closed only if the stream is already closing.
            let _ = close.try_send(());
            close.closed().await;
        }
    }
}

impl Stream for ReplyStream {
    type Item = Result<Bytes, CallError>;

    /// Yields the pieces. An error is the last item.
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.error.is_some() {
            return Poll::Ready(None);
        }
        self.poll_piece(cx).map(Result::transpose)
    }
}
