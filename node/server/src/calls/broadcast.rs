//! The response stream of a broadcast: one result per device, followed by a summary.

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use compact_str::CompactString;
use futures::{Stream, future::BoxFuture};
use rollcall_registry::model::ids::LogIndex;
use rollcall_router::{BroadcastEvent, Failure, Offline, Outcome, Reason, RunningBroadcast};
use tokio::sync::mpsc;
use tokio_util::sync::WaitForCancellationFutureOwned;

use super::{compression, limiter::CallsInFlight, recorder::BroadcastRecorder};
use crate::telemetry::traces::BroadcastTrace;

/// The conditions that end a broadcast early.
pub(super) struct BroadcastEnds {
    /// Resolves when the node has drained.
    pub(super) drained: Pin<Box<WaitForCancellationFutureOwned>>,
    /// Resolves when a new `deny` rule matches the broadcast.
    pub(super) denied: BoxFuture<'static, Failure>,
}

/// The event stream of one broadcast. Dropping it early cancels the remaining calls.
pub struct BroadcastReplies {
    /// The number of target devices.
    pub targets: u32,
    pub offline: Offline,
    /// The registry index at which the targets were selected.
    pub index: LogIndex,
    /// The request ID shared by the calls to all devices.
    pub request_id: CompactString,
    /// The cluster that the epochs and indexes refer to.
    pub cluster_id: Arc<str>,
    events: mpsc::Receiver<BroadcastEvent>,
    ends: BroadcastEnds,
    has_ended: bool,
    in_flight: CallsInFlight,
    /// Set while a traced broadcast is running.
    trace: Option<BroadcastTrace>,
    recorder: BroadcastRecorder,
    /// The size limit for decompressing replies, if they may be compressed.
    decompress_up_to: Option<usize>,
}

impl BroadcastReplies {
    pub(super) fn new(
        started: RunningBroadcast,
        request_id: CompactString,
        cluster_id: Arc<str>,
        ends: BroadcastEnds,
        in_flight: CallsInFlight,
        trace: Option<BroadcastTrace>,
        recorder: BroadcastRecorder,
    ) -> Self {
        Self {
            targets: started.targets,
            offline: started.offline,
            index: started.index,
            request_id,
            cluster_id,
            events: started.events,
            ends,
            has_ended: false,
            in_flight,
            trace,
            recorder,
            decompress_up_to: None,
        }
    }

    /// Decompresses replies of up to `max_bytes`, if that is set. An idempotent broadcast can receive
    /// the stored reply to a call that accepted gzip.
    pub(super) fn decompressing(self, max_bytes: Option<usize>) -> Self {
        Self { decompress_up_to: max_bytes, ..self }
    }

    fn end(&mut self) {
        self.has_ended = true;
        self.in_flight.end_one();
    }

    /// Ends the broadcast with an unknown outcome, because some devices may have executed the call.
    fn node_stops(&mut self) -> Failure {
        let message = "the node is shutting down; devices without a result may have executed the call";
        self.cut_off(Failure::new(Reason::ShuttingDown, Outcome::Unknown, message))
    }

    fn cut_off(&mut self, failure: Failure) -> Failure {
        self.end();
        // Closing the channel stops further sends and cancels the calls in flight.
        self.events.close();
        if let Some(mut trace) = self.trace.take() {
            trace.failed(&failure);
        }
        failure
    }
}

impl Stream for BroadcastReplies {
    type Item = Result<BroadcastEvent, Failure>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if self.has_ended {
            return Poll::Ready(None);
        }
        match self.events.poll_recv(cx) {
            Poll::Ready(Some(mut event)) => {
                if let (Some(max_bytes), BroadcastEvent::Result { result, .. }) =
                    (self.decompress_up_to, &mut event)
                    && let Ok(reply) = result
                    && let Err(failure) = compression::undo(reply, max_bytes)
                {
                    *result = Err(failure);
                }
                if let BroadcastEvent::Result { device_id, result } = &event {
                    self.recorder.record(device_id, result);
                }
                if let BroadcastEvent::Summary(summary) = &event {
                    if let Some(mut trace) = self.trace.take() {
                        trace.summed_up(summary);
                    }
                    self.end();
                }
                Poll::Ready(Some(Ok(event)))
            }
            // The router closes the channel without a summary only when the node shuts down.
            Poll::Ready(None) => Poll::Ready(Some(Err(self.node_stops()))),
            Poll::Pending if self.ends.drained.as_mut().poll(cx).is_ready() => {
                Poll::Ready(Some(Err(self.node_stops())))
            }
            Poll::Pending => match self.ends.denied.as_mut().poll(cx) {
                Poll::Ready(failure) => Poll::Ready(Some(Err(self.cut_off(failure)))),
                Poll::Pending => Poll::Pending,
            },
        }
    }
}
