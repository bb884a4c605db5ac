//! A sans-I/O state machine that emulates a Rollcall agent for one Sekiro device.
//!
//! Its inputs are the node's frames, the device's messages and timer ticks, each with the current
//! time. Its outputs are collected in [`Effects`].
//!
//! - `attachment` attaches the device, and handles refusals, takeovers and drains.
//! - `calls` forwards calls to the device.
//! - `replies` converts the device's replies to results.
//! - `fragments` reassembles replies that a web client has split.
//! - `parts` buffers streamed replies.

mod attachment;
mod calls;
mod fragments;
mod parts;
mod replies;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, VecDeque},
    time::Duration,
};

use rollcall_proto::device::{
    self, AttachRequest, AttachResponse, Pong, attach_request::Frame, attach_response::Frame as NodeFrame,
};
use rollcall_session::Assembly;
use rollcall_transport::{ConnectionBudget, MemoryBudget};
use tokio::time::Instant;

pub(super) use self::fragments::Fragment;
use self::{
    attachment::Attachment,
    calls::{GivenUp, RunningCall},
    parts::Parts,
};
use super::reply::DeviceReply;
use crate::{api::sekiro::offload, limits::SEKIRO_PARTS_BYTES};

/// The slot of the device on its connection.
const SLOT: u32 = 1;
/// How long messages for a device of capacity 1 are held back while a heartbeat is unacknowledged.
const HEARTBEAT_ANSWERED: Duration = Duration::from_secs(1);
/// The size of a session's buffer for incomplete and unread replies, as a multiple of the maximum
/// reply size.
const BUFFERED_REPLIES: usize = 4;

/// The identity that a device registers with.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::api::sekiro) struct Registration {
    pub(in crate::api::sekiro) group: String,
    /// Unique within the group.
    pub(in crate::api::sekiro) client_id: String,
}

impl Registration {
    /// Returns the Rollcall device ID. It includes the group, because clients of different groups
    /// often share a client ID.
    pub(in crate::api::sekiro) fn device_id(&self) -> String {
        format!("{}/{}", self.group, self.client_id)
    }
}

/// Whether a device replies to calls of unknown actions. If it does, such a call works as a health
/// check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum UnknownActions {
    Answered,
    /// Not yet known: some clients reply, and others ignore the call.
    Undetermined,
}

/// A message for the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum ToDevice {
    /// A call's sequence number, and its parameters as a JSON object.
    Call(i32, String),
    Heartbeat,
}

/// A message from the device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FromDevice {
    /// A reply: the call's sequence number, the data, and whether further parts follow.
    Reply(i32, DeviceReply, bool),
    /// A fragment of the reply to the call with this sequence number.
    Fragment(i32, Fragment),
    /// The reply to the call with this sequence number is unreadable, for the given reason.
    Unreadable(i32, String),
    /// A message that belongs to no call is ignored, for the given reason.
    Ignored(&'static str),
    /// The device aborts a streamed reply.
    GivenUp(i32),
    Heartbeat,
    /// The device accepts no more calls, and will disconnect after its last reply.
    Leaving,
}

/// The outputs of one step of a [`Session`].
#[derive(Debug, Default, PartialEq)]
pub(super) struct Effects {
    /// Frames to send to the node.
    pub(super) frames: Vec<AttachRequest>,
    /// Messages to send to the device.
    pub(super) messages: Vec<ToDevice>,
    /// Whether to close the connection.
    pub(super) ends: bool,
    /// A limit or fault to log. With `ends`, it is the reason for closing the connection.
    pub(super) problem: Option<String>,
}

impl Effects {
    fn send_to_node(&mut self, frame: Frame) {
        let slot = if matches!(frame, Frame::Hello(_) | Frame::Pong(_)) { 0 } else { SLOT };
        self.frames.push(AttachRequest { slot, frame: Some(frame) });
    }
}

/// The state of one Sekiro device's connection.
pub(super) struct Session {
    registration: Registration,
    /// The maximum number of concurrent calls.
    capacity: u32,
    /// The size limit of a reply.
    message_bytes: usize,
    /// Counts the memory of all incomplete and unread replies.
    buffer: ConnectionBudget,
    unknown_actions: UnknownActions,
    attachment: Attachment,
    /// The sequence number of the next call.
    next_number: i32,
    /// The calls in flight on the device, by sequence number.
    calls: HashMap<i32, RunningCall>,
    /// Whether any of `calls` may have a timer. This avoids scanning `calls` after every message.
    has_call_timers: bool,
    /// Calls whose payloads are still arriving in chunks, by tag.
    arriving: HashMap<u64, (Box<device::Call>, Assembly)>,
    /// Recently cancelled calls, kept for sequence number lookups.
    given_up: VecDeque<GivenUp>,
    /// The number of calls cancelled since the device last replied.
    silent_calls: u32,
    parts: Parts,
    /// The number and send time of the unacknowledged heartbeat.
    heartbeat: Option<(u64, Instant)>,
    /// Messages held back until that heartbeat is acknowledged.
    held: VecDeque<ToDevice>,
}

fn buffer_bytes(message_bytes: usize) -> u64 {
    (BUFFERED_REPLIES * message_bytes.max(SEKIRO_PARTS_BYTES)) as u64
}

impl Session {
    /// Makes the buffered replies count against the node's budget.
    pub(super) fn within(self, memory: MemoryBudget) -> Self {
        Self { buffer: ConnectionBudget::within(memory, Some(buffer_bytes(self.message_bytes))), ..self }
    }

    /// Creates the session of a newly registered device. `instance` must be random and non-zero.
    pub(super) fn new(
        registration: Registration,
        capacity: u32,
        message_bytes: usize,
        unknown_actions: UnknownActions,
        instance: u64,
    ) -> Self {
        Self {
            registration,
            capacity,
            message_bytes,
            buffer: ConnectionBudget::new(Some(buffer_bytes(message_bytes))),
            unknown_actions,
            attachment: Attachment::new(instance),
            next_number: 2,
            calls: HashMap::new(),
            has_call_timers: false,
            arriving: HashMap::new(),
            given_up: VecDeque::new(),
            silent_calls: 0,
            parts: Parts::default(),
            heartbeat: None,
            held: VecDeque::new(),
        }
    }

    /// Returns whether messages must be sent one at a time, because the device drops messages that
    /// arrive together.
    fn takes_one_at_a_time(&self) -> bool {
        self.capacity == 1
    }

    /// The number of bytes that [`Self::frame`] parses for `response`.
    pub(super) fn frame_cost(response: &AttachResponse) -> usize {
        match &response.frame {
            Some(NodeFrame::Call(call)) => call.payload.len(),
            Some(NodeFrame::Chunk(chunk)) if chunk.last => offload::LARGE,
            _ => 0,
        }
    }

    /// The number of bytes that [`Self::message`] parses for `message`.
    pub(super) fn message_cost(&self, message: &FromDevice) -> usize {
        match message {
            FromDevice::Reply(_, answer, _) => answer.len(),
            FromDevice::Fragment(number, fragment) => {
                let call = self.calls.get(number).filter(|call| call.fragments.is_completed_by(fragment));
                call.map_or(0, |call| call.fragments.memory() + fragment.content.len())
            }
            _ => 0,
        }
    }

    /// Handles a frame from the node.
    pub(super) fn frame(&mut self, response: AttachResponse, now: Instant, effects: &mut Effects) {
        match response.frame {
            Some(NodeFrame::Call(call)) => self.called(call, now, effects),
            Some(NodeFrame::Chunk(chunk)) => self.continued(chunk, now, effects),
            Some(NodeFrame::Cancel(cancel)) => self.cancelled(cancel.tag, now, effects),
            Some(NodeFrame::Ping(ping)) if self.takes_one_at_a_time() && !self.calls.is_empty() => {
                effects.send_to_node(Frame::Pong(Pong { number: ping.number }));
            }
            Some(NodeFrame::Ping(ping)) => {
                self.heartbeat = Some((ping.number, now));
                effects.messages.push(ToDevice::Heartbeat);
            }
            Some(NodeFrame::Attached(attached)) => self.attached(&attached),
            Some(NodeFrame::AttachRefused(refused)) => {
                self.closed(refused.code(), &refused.message, refused.retry_after, now, effects);
            }
            Some(NodeFrame::Closed(closed)) => {
                self.closed(closed.code(), &closed.message, closed.retry_after, now, effects)
            }
            Some(NodeFrame::Superseded(_)) => self.superseded(now),
            Some(NodeFrame::GoAway(go_away)) => self.sent_away(&go_away, now, effects),
            // Ignore these frames: results are never chunked, tokens cannot be renewed, and the
            // profile never changes.
            Some(
                NodeFrame::Welcome(_)
                | NodeFrame::Credit(_)
                | NodeFrame::Window(_)
                | NodeFrame::Ack(_)
                | NodeFrame::AckRequest(_)
                | NodeFrame::Resend(_)
                | NodeFrame::Reauth(_)
                | NodeFrame::Updated(_),
            )
            | None => {}
        }
    }

    /// Handles a message from the device.
    pub(super) fn message(&mut self, message: FromDevice, now: Instant, effects: &mut Effects) {
        // Any message proves that the device is alive.
        if let Some((number, _)) = self.heartbeat.take() {
            effects.send_to_node(Frame::Pong(Pong { number }));
            effects.messages.extend(self.held.drain(..));
        }
        match message {
            FromDevice::Reply(number, answer, has_more) => {
                self.answered(number, answer, has_more, now, effects)
            }
            FromDevice::Fragment(number, fragment) => self.fragment(number, fragment, now, effects),
            FromDevice::Unreadable(number, reason) => self.reject(number, reason, effects),
            FromDevice::Ignored(reason) => effects.problem = Some(reason.to_owned()),
            FromDevice::GivenUp(number) => self.fail(number, parts::GIVEN_UP.to_owned(), effects),
            FromDevice::Heartbeat => {}
            FromDevice::Leaving => self.attachment.offline(now),
        }
        self.leave_if_done(now, effects);
    }

    /// Fails the calls in flight after the device's connection is lost.
    pub(super) fn lost(&mut self, effects: &mut Effects) {
        for (number, call) in self.calls.drain() {
            call.lost(number, effects);
        }
    }

    /// Returns whether [`Self::tick`] must be called periodically.
    pub(super) fn has_timers(&self) -> bool {
        self.attachment.has_timers()
            || !self.held.is_empty()
            || !self.parts.is_empty()
            || self.has_call_timers
    }

    /// Runs the timers. `is_free` returns whether no other session exists for this device ID.
    pub(super) fn tick(&mut self, is_free: impl FnOnce() -> bool, now: Instant, effects: &mut Effects) {
        if self.heartbeat.is_none_or(|(_, since)| now >= since + HEARTBEAT_ANSWERED) {
            effects.messages.extend(self.held.drain(..));
        }
        self.parts.forget_old(now);
        self.end_late_calls(now, effects);
        if self.attachment.is_due(is_free, now) {
            self.attach(effects);
        }
        self.leave_if_done(now, effects);
    }

    /// Sends a message, or holds it back until the device can accept it.
    fn send(&mut self, message: ToDevice, effects: &mut Effects) {
        if self.takes_one_at_a_time() && self.heartbeat.is_some() {
            self.held.push_back(message);
        } else {
            effects.messages.push(message);
        }
    }
}
