//! Pipelining callers, which keep many calls in flight on one `InvokeStream`.

use std::{
    iter, mem,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use rollcall_proto::{
    api::{
        FramePacket, InvokeRequest, InvokeStreamRequest, InvokeStreamResponse, Reason,
        invoke_service_client::InvokeServiceClient, invoke_stream_request::Kind,
        invoke_stream_response::Result as StreamResult,
    },
    packed_frames::PACKED_FRAMES,
};
use tokio::{sync::mpsc, task::JoinSet};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Request, Streaming, metadata::MetadataValue};

use super::unary::connect;
use crate::{limits, load::rate_of};

/// The expected result of every call on a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expected {
    Replied,
    EmptyGroup,
}

/// Returns the calls per second over `streams` streams, each on a dedicated connection, with
/// `in_flight` calls in flight in total.
pub(crate) async fn rate(
    url: &str,
    request: &InvokeRequest,
    expected: Expected,
    streams: usize,
    in_flight: usize,
    window: Duration,
) -> anyhow::Result<f64> {
    let done = Arc::new(AtomicU64::new(0));
    let mut running = JoinSet::new();
    for _ in 0..streams {
        let stream = CallStream { calls: Calls::open(url, request).await?, expected };
        running.spawn(stream.run(in_flight / streams, done.clone()));
    }
    rate_of(&done, running, window).await
}

/// A stream that repeats one request, packing several calls into each message as the client library
/// does.
pub(super) struct Calls {
    requests: mpsc::UnboundedSender<InvokeStreamRequest>,
    answers: Streaming<InvokeStreamResponse>,
    request: InvokeRequest,
}

impl Calls {
    /// Opens a stream on a dedicated connection.
    pub(super) async fn open(url: &str, request: &InvokeRequest) -> anyhow::Result<Self> {
        let mut client =
            InvokeServiceClient::new(connect(url).await?).max_decoding_message_size(limits::MESSAGE_BYTES);
        let (requests, frames) = mpsc::unbounded_channel();
        let mut opening = Request::new(UnboundedReceiverStream::new(frames));
        opening.metadata_mut().insert(PACKED_FRAMES, MetadataValue::from_static("true"));
        let answers = client.invoke_stream(opening).await?.into_inner();
        Ok(Self { requests, answers, request: request.clone() })
    }

    /// Sends one call for each of `tags`, in a single message.
    pub(super) fn send(&self, tags: Range<u64>) -> anyhow::Result<()> {
        let call = |tag| InvokeStreamRequest { tag, kind: Some(Kind::Call(self.request.clone().into())) };
        let packet = Kind::Packet(FramePacket { frames: tags.map(call).collect() });
        let message = InvokeStreamRequest { tag: 0, kind: Some(packet) };
        self.requests.send(message).context("the request stream is closed")
    }

    /// Returns the results in the next message, in no particular order.
    pub(super) async fn recv(
        &mut self,
    ) -> anyhow::Result<impl Iterator<Item = InvokeStreamResponse> + use<>> {
        let mut first = self.answers.message().await?.context("the response stream ended unexpectedly")?;
        let more = mem::take(&mut first.more);
        Ok(iter::once(first).chain(more))
    }
}

struct CallStream {
    calls: Calls,
    expected: Expected,
}

impl CallStream {
    /// Sends a new call for each result, until the task is dropped.
    async fn run(mut self, in_flight: usize, done: Arc<AtomicU64>) -> anyhow::Result<()> {
        let mut next = in_flight as u64;
        self.calls.send(0..next)?;
        loop {
            let (answers, first) = (self.calls.recv().await?, next);
            for answer in answers {
                self.check(answer)?;
                next += 1;
            }
            done.fetch_add(next - first, Relaxed);
            self.calls.send(first..next)?;
        }
    }

    fn check(&self, answer: InvokeStreamResponse) -> anyhow::Result<()> {
        match (answer.result, self.expected) {
            (Some(StreamResult::Response(answer)), Expected::Replied) => {
                let expected = self.calls.request.payload.len();
                ensure!(answer.payload.len() == expected, "the reply length differs from the request length");
            }
            (Some(StreamResult::Failure(failure)), Expected::EmptyGroup) => {
                ensure!(failure.reason() == Reason::NoDevice, "{failure:?}");
            }
            (other, _) => bail!("unexpected result: {other:?}"),
        }
        Ok(())
    }
}
