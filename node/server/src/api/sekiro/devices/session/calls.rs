//! Translates the node's call and cancel frames to Sekiro messages, and tracks the calls in flight.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{
    self, Cancelled, Chunk, HandlerError, Refused, RefusedReason, Result as CallResult, attach_request::Frame,
};
use rollcall_registry::model::profile::ANY_ACTION;
use rollcall_session::{Assembled, Assembly};
use rollcall_transport::MemoryUse;
use rollcall_transport::PartialRequest;
use tokio::time::Instant;

use super::{Effects, Session, ToDevice, UnknownActions, fragments::Fragments};
use crate::{
    api::sekiro::{
        devices::reply::Content,
        json,
        marks::{self, CallMark, FollowUp},
        parameters::{Parameters, name},
        text::Charset,
    },
    limits::SEKIRO_GIVEN_UP_CALLS,
};

/// The action with which the node checks that a device's handlers are running.
const HEALTH_ACTION: &str = "rollcall.health";
/// The health check timeout for a device that may ignore unknown actions. It must be shorter than
/// the node's own timeout.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(2);
/// After this many consecutive cancelled calls, the device's handlers are suspected to be hung.
const SILENT_CALLS: u32 = 2;
/// How long a device with capacity 1 counts as busy after its call is cancelled, because the
/// handler may still be running.
const CANCELLED_CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// The fields that identify a call in the node's frames.
#[derive(Debug, Clone, Default)]
pub(super) struct CallRef {
    pub(super) tag: u64,
    token: Bytes,
    epoch: u64,
}

/// A call in flight on the device.
pub(super) struct RunningCall {
    pub(super) name: CallRef,
    pub(super) kind: Kind,
    /// When the call was cancelled, if it still occupies its slot.
    pub(super) cancelled: Option<Instant>,
    pub(super) fragments: Fragments,
    /// Charges the incomplete reply to the session's buffer.
    pub(super) memory: PartialRequest,
}

/// The source of a call.
pub(super) enum Kind {
    /// A Sekiro caller.
    Marked(CallMark),
    /// A caller that uses Rollcall's own API. Holds the parts of a streamed reply received so far,
    /// and their content type.
    Plain(Option<(Vec<u8>, String)>),
    /// The node's health check, and when it started.
    Health(Instant),
}

/// A cancelled call from a Sekiro caller, kept so that the caller can look up its sequence number.
pub(super) struct GivenUp {
    mark: String,
    number: i32,
}

impl CallRef {
    fn of(call: &device::Call) -> Self {
        Self { tag: call.tag, token: call.token.clone(), epoch: call.epoch }
    }

    fn result(&self) -> CallResult {
        CallResult { tag: self.tag, token: self.token.clone(), epoch: self.epoch, ..CallResult::default() }
    }

    /// Sends the call's reply to the node.
    pub(super) fn reply(&self, content: Content, effects: &mut Effects) {
        let Content { payload, content_type, metadata } = content;
        let payload_bytes = payload.len() as u64;
        effects.send_to_node(Frame::Result(Box::new(CallResult {
            payload,
            payload_bytes,
            content_type,
            metadata,
            ..self.result()
        })));
    }

    /// Reports a handler error to the node.
    pub(super) fn fail(&self, message: String, effects: &mut Effects) {
        let error = Some(HandlerError { message, ..HandlerError::default() });
        effects.send_to_node(Frame::Result(Box::new(CallResult { error, ..self.result() })));
    }

    fn refuse(&self, reason: RefusedReason, message: &str, effects: &mut Effects) {
        let refused = Refused { tag: self.tag, reason: reason.into(), message: message.to_owned() };
        effects.send_to_node(Frame::Refused(refused));
    }

    /// Confirms the call's cancellation to the node.
    pub(super) fn cancelled(&self, executed: bool, effects: &mut Effects) {
        effects.send_to_node(Frame::Cancelled(Cancelled { tag: self.tag, executed, token: Bytes::new() }));
    }
}

impl RunningCall {
    fn has_timer(&self) -> bool {
        self.cancelled.is_some() || matches!(self.kind, Kind::Health(_))
    }

    /// Fails a Sekiro caller's call after the connection is lost, so that the error includes the
    /// sequence number. The node fails all other calls itself.
    pub(super) fn lost(self, number: i32, effects: &mut Effects) {
        if let (Kind::Marked(_), None) = (&self.kind, self.cancelled) {
            self.name.fail(marks::lost(number), effects);
        }
    }
}

impl Session {
    /// Discards all calls, because the session has ended.
    pub(super) fn forget_calls(&mut self) {
        self.calls.clear();
        self.arriving.clear();
        self.parts.clear();
    }

    /// Handles a `Call` frame. The rest of a large payload follows in chunks.
    pub(super) fn called(&mut self, mut call: Box<device::Call>, now: Instant, effects: &mut Effects) {
        let payload = std::mem::take(&mut call.payload);
        if call.payload_bytes > payload.len() as u64 {
            let assembly = Assembly::new(payload, call.payload_bytes);
            self.arriving.insert(call.tag, (call, assembly));
        } else {
            self.call(&call, payload, now, effects);
        }
    }

    /// Handles a payload chunk of a large call.
    pub(super) fn continued(&mut self, chunk: Chunk, now: Instant, effects: &mut Effects) {
        let Some((_, assembly)) = self.arriving.get_mut(&chunk.tag) else { return };
        match assembly.push(chunk.data, chunk.last) {
            Assembled::Partly => {}
            // Not expected, because the chunks come from this process.
            Assembled::Mismatch => effects.ends = true,
            Assembled::Whole => {
                if let Some((call, assembly)) = self.arriving.remove(&chunk.tag) {
                    self.call(&call, assembly.into_payload().into_bytes(), now, effects);
                }
            }
        }
    }

    fn call(&mut self, call: &device::Call, payload: Bytes, now: Instant, effects: &mut Effects) {
        let name = CallRef::of(call);
        if call.action == HEALTH_ACTION && call.token.is_empty() {
            return self.check_health(name, now, effects);
        }
        let mark = CallMark::of(&call.metadata);
        if let Some((mark, question)) = mark.as_ref().and_then(|mark| Some((mark, mark.question?))) {
            return self.asked(name, mark, question, now, effects);
        }
        if self.attachment.is_leaving(now) {
            return name.refuse(RefusedReason::Stopping, "", effects);
        }
        if self.attachment.is_stale(call.epoch) {
            return name.refuse(RefusedReason::StaleEpoch, "", effects);
        }
        let parameters = match parameters(call, &payload) {
            Ok(parameters) => parameters,
            Err(why) => return name.refuse(RefusedReason::ActionUnknown, &why, effects),
        };
        let kind = mark.map_or(Kind::Plain(None), Kind::Marked);
        self.start(name, kind, &parameters, effects);
    }

    fn start(&mut self, name: CallRef, kind: Kind, parameters: &Parameters, effects: &mut Effects) {
        let memory = PartialRequest::for_use(self.buffer.clone(), MemoryUse::Delivery);
        let call = RunningCall { name, kind, cancelled: None, fragments: Fragments::default(), memory };
        self.has_call_timers |= call.has_timer();
        let number = self.next_number;
        self.next_number = number.checked_add(1).unwrap_or(2);
        self.calls.insert(number, call);
        self.send(ToDevice::Call(number, parameters.to_json()), effects);
    }

    /// Checks the device's health by calling an action that it does not have. Any reply shows that
    /// its handlers are running.
    fn check_health(&mut self, name: CallRef, now: Instant, effects: &mut Effects) {
        if self.takes_one_at_a_time() && !self.calls.is_empty() {
            return name.refuse(RefusedReason::Busy, "", effects);
        }
        let mut parameters = Parameters::default();
        parameters.set(name::GROUP, json::string(&self.registration.group));
        parameters.set(name::ACTION, json::string(HEALTH_ACTION));
        self.start(name, Kind::Health(now), &parameters, effects);
    }

    /// Handles a Sekiro caller's follow-up query about an earlier call, which asks for either the
    /// next part of its reply or its sequence number.
    fn asked(
        &mut self,
        name: CallRef,
        mark: &CallMark,
        question: FollowUp,
        now: Instant,
        effects: &mut Effects,
    ) {
        match question {
            FollowUp::Part => self.parts.asked(&mark.name, name, now, effects),
            FollowUp::Number => {
                let known = self.given_up.iter().find(|call| call.mark == mark.name);
                let number = known.map_or(0, |call| call.number).to_string();
                if self.silent_calls < SILENT_CALLS {
                    name.reply(Content { payload: number.into(), ..Content::default() }, effects);
                } else {
                    // Return the sequence number in a refusal rather than a reply. The node would
                    // treat a reply as proof that the handlers work, and never run a health check.
                    name.refuse(RefusedReason::ActionUnknown, &number, effects);
                }
            }
        }
    }

    /// Handles a cancellation. Sekiro's protocols cannot cancel a call, so the handler keeps
    /// running.
    pub(super) fn cancelled(&mut self, tag: u64, now: Instant, effects: &mut Effects) {
        if let Some((call, _)) = self.arriving.remove(&tag) {
            return CallRef::of(&call).cancelled(false, effects);
        }
        let Some((number, call)) = self.calls.iter_mut().find(|(_, call)| call.name.tag == tag) else {
            return self.parts.cancelled(tag, effects);
        };
        let number = *number;
        self.silent_calls += 1;
        if let Kind::Marked(mark) = &call.kind {
            self.given_up.push_back(GivenUp { mark: mark.name.clone(), number });
            if self.given_up.len() > SEKIRO_GIVEN_UP_CALLS {
                self.given_up.pop_front();
            }
        }
        if self.capacity == 1 {
            call.cancelled = Some(now);
            self.has_call_timers = true;
        } else if let Some(call) = self.calls.remove(&number) {
            call.name.cancelled(true, effects);
        }
    }

    /// Expires unanswered health checks and cancelled calls.
    pub(super) fn end_late_calls(&mut self, now: Instant, effects: &mut Effects) {
        let replies_to_unknown = self.unknown_actions == UnknownActions::Answered;
        self.calls.retain(|_, call| match (&call.kind, call.cancelled) {
            (Kind::Health(since), _) if !replies_to_unknown && now >= *since + HEALTH_TIMEOUT => {
                // The device may ignore unknown actions, so a missing reply does not mean that it
                // is unhealthy.
                call.name.refuse(RefusedReason::ActionUnknown, "", effects);
                false
            }
            (_, Some(since)) if now >= since + CANCELLED_CALL_TIMEOUT => {
                call.name.cancelled(true, effects);
                false
            }
            _ => true,
        });
        self.has_call_timers = self.calls.values().any(RunningCall::has_timer);
    }
}

/// Builds the Sekiro parameters of a call. A JSON object is used as it is, and any other payload
/// becomes the parameter `data`.
fn parameters(call: &device::Call, payload: &[u8]) -> Result<Parameters, String> {
    let text = Charset::of(&call.content_type).and_then(|charset| charset.decode(payload));
    let text = text.map_err(|error| format!("this device takes JSON or text: {error}"))?;
    let object = Parameters::of_object(&text).transpose().map_err(|error| error.to_string())?;
    let mut parameters = object.unwrap_or_else(|| {
        let mut parameters = Parameters::default();
        if !text.is_empty() {
            let data = if json::is_valid(&text) { text.into_owned() } else { json::string(&text) };
            parameters.set("data", data);
        }
        parameters
    });
    parameters.remove(name::NUMBER);
    for (name, value) in [(name::GROUP, &call.group), (name::ACTION, &call.action)] {
        // A call may have no group, and a Sekiro caller may omit the action.
        if !value.is_empty() && value != ANY_ACTION && parameters.text(name).as_ref() != Some(value) {
            parameters.set(name, json::string(value));
        }
    }
    Ok(parameters)
}
