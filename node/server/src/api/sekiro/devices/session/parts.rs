//! Buffers streamed replies for Sekiro callers.
//!
//! The first part is the result of the call. The caller fetches each later part with a separate
//! call, so every part has its own deadline and can be routed through any node.

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use rollcall_transport::MemoryUse;
use rollcall_transport::{ConnectionBudget, PartialRequest};
use tokio::time::Instant;

use super::{Effects, calls::CallRef, replies::BUFFER_FULL};
use crate::{api::sekiro::devices::reply::DeviceReply, limits::SEKIRO_PARTS_BYTES};

/// How long a stream is kept without a request for its next part. After that, the caller is assumed
/// to be gone.
const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
/// The maximum number of unfinished streamed replies per device. They do not count against the
/// device's capacity.
pub(super) const MAX_STREAMS: usize = 1_024;
/// The bytes charged for each queued part in addition to its data, so that the byte limit also
/// bounds the number of empty parts.
const PART_OVERHEAD_BYTES: usize = 128;
/// The error of a streamed reply that the device has aborted.
pub(super) const GIVEN_UP: &str = "the device aborted its streamed reply";

/// The unfinished streamed replies of a device.
#[derive(Default)]
pub(super) struct Parts {
    /// The streams, keyed by the name in their call's `CallMark`.
    streams: HashMap<String, PartialReply>,
    /// Maps the device's sequence numbers to the keys of `streams`.
    names: HashMap<i32, String>,
}

struct PartialReply {
    number: i32,
    /// Parts that have not been fetched yet, each with a flag for whether more follow.
    arrived: VecDeque<(DeviceReply, bool)>,
    bytes: usize,
    /// Charges `bytes` to the session's buffer.
    memory: PartialRequest,
    /// The pending request for the next part.
    request: Option<CallRef>,
    /// When a part was last requested or delivered.
    used: Instant,
    /// The error that ended the stream. The caller receives it after the parts in `arrived`.
    error: Option<String>,
}

fn memory_of(part: &DeviceReply) -> usize {
    let content_type =
        if let DeviceReply::Packet { content_type, .. } = part { content_type.len() } else { 0 };
    part.len() + content_type + PART_OVERHEAD_BYTES
}

impl Parts {
    pub(super) fn is_empty(&self) -> bool {
        self.streams.is_empty()
    }

    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Starts a streamed reply, whose first part is the result of `call`.
    ///
    /// # Errors
    /// Fails if the device has too many streams, or already has one for `call`.
    pub(super) fn begin(
        &mut self,
        number: i32,
        call: String,
        buffer: &ConnectionBudget,
        now: Instant,
    ) -> Result<(), String> {
        if self.streams.len() >= MAX_STREAMS {
            return Err(format!(
                "the device has reached the limit of {MAX_STREAMS} unfinished streamed replies"
            ));
        }
        if self.streams.contains_key(&call) {
            return Err("the device is already streaming a reply to this call".to_owned());
        }
        self.names.insert(number, call.clone());
        let stream = PartialReply {
            number,
            arrived: VecDeque::new(),
            bytes: 0,
            memory: PartialRequest::for_use(buffer.clone(), MemoryUse::Delivery),
            request: None,
            used: now,
            error: None,
        };
        self.streams.insert(call, stream);
        Ok(())
    }

    /// Handles a later part from the device. A part of an unknown or expired stream is dropped.
    pub(super) fn arrived(
        &mut self,
        number: i32,
        part: DeviceReply,
        has_more: bool,
        now: Instant,
        effects: &mut Effects,
    ) {
        let Some(name) = self.names.get(&number) else { return };
        let Some(stream) = self.streams.get_mut(name) else { return };
        if let Some(request) = stream.request.take() {
            stream.used = now;
            request.reply(part.into_written(has_more), effects);
            if !has_more {
                self.end(number);
            }
            return;
        }
        if stream.error.is_some() {
            return;
        }
        stream.bytes += memory_of(&part);
        // The protocol has no flow control, so the stream fails if its caller falls too far behind.
        let reason = if stream.bytes > SEKIRO_PARTS_BYTES {
            format!("the caller is more than {SEKIRO_PARTS_BYTES} bytes behind the streamed reply")
        } else if stream.memory.resize(stream.bytes as u64).is_err() {
            BUFFER_FULL.to_owned()
        } else {
            return stream.arrived.push_back((part.detached(), has_more));
        };
        stream.arrived = VecDeque::new();
        stream.memory = PartialRequest::new(ConnectionBudget::UNCOUNTED);
        stream.error = Some(reason.clone());
        effects.problem = Some(reason);
    }

    /// Handles a request for the next part of the reply to `call`.
    pub(super) fn asked(&mut self, call: &str, request: CallRef, now: Instant, effects: &mut Effects) {
        let Some(stream) = self.streams.get_mut(call) else {
            return request.fail(GIVEN_UP.to_owned(), effects);
        };
        stream.used = now;
        if let Some((part, has_more)) = stream.arrived.pop_front() {
            stream.bytes = stream.bytes.saturating_sub(memory_of(&part));
            // Shrinking cannot fail.
            let _ = stream.memory.resize(stream.bytes as u64);
            request.reply(part.into_written(has_more), effects);
            if !has_more {
                let number = stream.number;
                self.end(number);
            }
        } else if let Some(error) = stream.error.take() {
            let number = stream.number;
            self.end(number);
            request.fail(error, effects);
        } else {
            stream.request = Some(request);
        }
    }

    /// Ends a stream with an error, which the caller receives after the buffered parts.
    pub(super) fn broken(&mut self, number: i32, reason: String, effects: &mut Effects) {
        let Some(stream) = self.names.get(&number).and_then(|name| self.streams.get_mut(name)) else {
            return;
        };
        if let Some(request) = stream.request.take() {
            request.fail(reason, effects);
            self.end(number);
        } else {
            stream.error.get_or_insert(reason);
        }
    }

    /// Ends the stream whose pending request `tag` was cancelled.
    pub(super) fn cancelled(&mut self, tag: u64, effects: &mut Effects) {
        let has_request =
            |stream: &&PartialReply| stream.request.as_ref().is_some_and(|request| request.tag == tag);
        let Some(number) = self.streams.values().find(has_request).map(|stream| stream.number) else {
            return;
        };
        if let Some(request) = self.end(number).and_then(|stream| stream.request) {
            request.cancelled(true, effects);
        }
    }

    /// Removes streams that their callers have abandoned.
    pub(super) fn forget_old(&mut self, now: Instant) {
        let is_used = |stream: &PartialReply| stream.request.is_some() || now < stream.used + IDLE_TIMEOUT;
        self.streams.retain(|_, stream| is_used(stream));
        self.names.retain(|_, name| self.streams.contains_key(name));
    }

    fn end(&mut self, number: i32) -> Option<PartialReply> {
        self.streams.remove(&self.names.remove(&number)?)
    }
}
