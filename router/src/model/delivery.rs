//! Types for delivering a call to a device and routing its result back.

use std::{sync::Arc, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_registry::{
    compact_bytes::compact_bytes,
    model::ids::{DeviceKey, Epoch},
};
use rollcall_session::{Digest, Payload, call_digest};
use tokio::sync::oneshot;

use super::{call_token::CallToken, handler_start::HandlerStart, headers::Headers, outcome::Failure};

/// The parts of a call that are sent to the device.
#[derive(Debug, Clone)]
pub(crate) struct Delivery {
    pub(crate) token: CallToken,
    /// The group specified by the caller.
    pub(crate) group: CompactString,
    pub(crate) action: CompactString,
    pub(crate) request_id: CompactString,
    pub(crate) caller: CompactString,
    pub(crate) payload: Payload,
    pub(crate) headers: Headers,
    /// Whether the call may be executed more than once under its request ID.
    pub(crate) idempotent: bool,
    /// Whether the device may compress its reply.
    pub(crate) accept_gzip: bool,
    /// Whether the agent should report when the handler starts.
    pub(crate) report_start: bool,
}

/// Whether a call may wait in the queue of a device that is at capacity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Queueing {
    /// The call is queued unless the queue is full.
    Allowed,
    /// The call is refused, because another device may be able to start it immediately.
    Forbidden,
    /// The call is queued even if the queue is full, so that other callers cannot starve it. Used
    /// only for device commands, of which at most one waits per device.
    Reserved,
    /// The call is a stream request, which is sent immediately. Its stream already holds capacity,
    /// so the request could otherwise wait for itself.
    StreamRequest,
}

/// What happens to a call in flight when the connection or link to its device is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OnLoss {
    /// Wait for the device to reconnect and report the result.
    Wait,
    /// Fail immediately with the outcome `UNKNOWN`, so that the origin can retry.
    End,
}

/// A reply as the holder received it from the device.
#[derive(Debug, Clone)]
pub(crate) struct DeviceReply {
    pub(crate) payload: Payload,
    pub(crate) headers: Headers,
    pub(crate) device_id: CompactString,
    /// Epoch of the session that executed the call.
    pub(crate) epoch: Epoch,
    pub(crate) timings: DeviceTimings,
    /// For a late result, the name of the node that relayed it.
    pub(crate) through: Option<CompactString>,
}

impl DeviceReply {
    /// Detaches the reply from the transport's receive buffers so that storing it does not keep
    /// them alive.
    pub(crate) fn compact(self) -> Self {
        Self { payload: self.payload.map(compact_bytes), ..self }
    }
}

/// The stages of a call's latency that the holder measures.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct DeviceTimings {
    /// Time spent waiting for device capacity.
    pub(crate) queue: Duration,
    /// Time spent waiting for the transport.
    pub(crate) write: Duration,
    /// Time from the transport taking the call until the reply arrived.
    pub(crate) device: Duration,
}

pub(crate) type DeliveryResult = Result<DeviceReply, Failure>;

/// Receives the results of many calls, identified by call ID.
pub(crate) trait ResultSink: Send + Sync {
    /// Delivers the result of a call. Called once per call, and must not block.
    fn answer(&self, call_id: u64, answer: DeliveryResult);

    /// Returns `true` if the callers are on another node.
    fn is_link(&self) -> bool {
        false
    }

    /// Returns the progress tracker to notify when the handler starts, if there is one.
    fn start(&self) -> Option<&Arc<HandlerStart>> {
        None
    }
}

/// Wraps a [`ReplyTo`] to attach a [`HandlerStart`] to it.
struct StartReport {
    /// `None` once the result has been sent.
    reply: Mutex<Option<ReplyTo>>,
    start: Arc<HandlerStart>,
}

impl ResultSink for StartReport {
    fn answer(&self, _call_id: u64, answer: DeliveryResult) {
        let reply = self.reply.lock().take();
        if let Some(reply) = reply {
            reply.send(answer);
        }
    }

    fn start(&self) -> Option<&Arc<HandlerStart>> {
        Some(&self.start)
    }
}

/// A result that cannot return along the route of its call, because the device reconnected or the
/// link broke.
#[derive(Debug)]
pub(crate) struct LateResult {
    pub(crate) token: CallToken,
    /// The device that produced the result.
    pub(crate) device: DeviceKey,
    /// Epoch of the session that the call was sent to.
    pub(crate) epoch: Epoch,
    pub(crate) answer: DeliveryResult,
}

/// The destination of a call's result.
pub(crate) enum ReplyTo {
    /// A single local caller.
    Caller(oneshot::Sender<DeliveryResult>),
    /// A sink shared by many calls, and this call's ID in it.
    Sink(Arc<dyn ResultSink>, u64),
}

impl ReplyTo {
    /// Sends the result, or discards it if the caller is gone.
    pub(crate) fn send(self, answer: DeliveryResult) {
        match self {
            Self::Caller(sender) => drop(sender.send(answer)),
            Self::Sink(sink, call_id) => sink.answer(call_id, answer),
        }
    }

    /// Attaches `start`, if given, so that the session can report the call's progress.
    pub(crate) fn with_start(self, start: Option<&Arc<HandlerStart>>) -> Self {
        match start {
            Some(start) => {
                let report = StartReport { reply: Mutex::new(Some(self)), start: Arc::clone(start) };
                Self::Sink(Arc::new(report), 0)
            }
            None => self,
        }
    }

    /// Returns the attached progress tracker, if there is one.
    pub(crate) fn start(&self) -> Option<&Arc<HandlerStart>> {
        match self {
            Self::Caller(_) => None,
            Self::Sink(sink, _) => sink.start(),
        }
    }
}

/// The deduplication key of an idempotent call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct IdempotencyKey {
    pub(crate) request_id: CompactString,
    /// Digest of the action and payload, used to detect a request ID that is reused for a different
    /// call.
    pub(crate) digest: Digest,
}

impl IdempotencyKey {
    /// Creates the key for a call whose payload consists of `parts`.
    pub(crate) fn new<'a>(request_id: &str, action: &str, parts: impl Iterator<Item = &'a [u8]>) -> Self {
        Self { request_id: request_id.into(), digest: call_digest(action, parts) }
    }
}
