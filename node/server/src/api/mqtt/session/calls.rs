//! Delivers the router's calls to the device, and tracks them until they end.
//!
//! A call is *undelivered* while its payload is arriving in chunks, and is then certainly not
//! executed. It is *running* once it has been published. The router keeps the number of both within
//! the device's capacity, and holds back the calls for which a new device may still subscribe.

use std::collections::{BTreeSet, HashMap};

use bytes::Bytes;
use rollcall_proto::device::{self, Call, Cancelled, Chunk, Refused, RefusedReason, attach_request::Frame};
use rollcall_registry::model::ids::DeviceCommandId;
use rollcall_session::{Assembled, Assembly};
use tokio::time::Instant;

use super::{Effects, Session, recent_results::Known};
use crate::{
    api::mqtt::topics::{CallId, fits_in_topic},
    limits::MQTT_CANCELLED_CALL_TIMEOUT,
};

/// The action with which the router checks that a device's handlers are running.
pub(super) const HEALTH_ACTION: &str = "rollcall.health";
const CREDENTIAL_ENDED: &str = "the device's credential has ended";

/// The calls of one device.
#[derive(Default)]
pub(super) struct Calls {
    /// Calls whose payloads are arriving in chunks, by tag.
    arriving: HashMap<u64, (Box<Call>, Assembly)>,
    running: HashMap<CallId, RunningCall>,
    /// The IDs of `running`, by tag.
    ids: HashMap<u64, CallId>,
    /// The cancelled calls among `running`, by the time at which they stop occupying the device.
    cancelled: BTreeSet<(Instant, CallId)>,
}

/// A call that the device has received.
pub(super) struct RunningCall {
    pub(super) tag: u64,
    /// The call's time in [`Calls::cancelled`], if no caller is waiting for it.
    pub(super) abandoned_at: Option<Instant>,
    since: Instant,
}

impl Calls {
    fn is_empty(&self) -> bool {
        self.arriving.is_empty() && self.running.is_empty()
    }

    fn remove_running(&mut self, id: CallId) -> Option<RunningCall> {
        let call = self.running.remove(&id)?;
        self.ids.remove(&call.tag);
        if let Some(at) = call.abandoned_at {
            self.cancelled.remove(&(at, id));
        }
        Some(call)
    }
}

impl Effects {
    pub(super) fn result(&mut self, tag: u64, result: device::Result) {
        self.send(Frame::Result(Box::new(device::Result { tag, ..result })));
    }

    /// Reports that a call was not executed.
    pub(super) fn refuse(&mut self, tag: u64, reason: RefusedReason, message: impl Into<String>) {
        self.send(Frame::Refused(Refused { tag, reason: reason.into(), message: message.into() }));
    }

    /// Reports that a cancelled call does not occupy the device any more.
    pub(super) fn confirm_cancel(&mut self, tag: u64, executed: bool) {
        self.send(Frame::Cancelled(Cancelled { tag, executed, token: Bytes::new() }));
    }
}

/// Returns whether `call` is the router's health probe. Callers' calls always have a token.
fn is_health_probe(call: &Call) -> bool {
    call.action == HEALTH_ACTION && call.token.is_empty()
}

/// Returns the device command that `call` delivers, if any. Callers cannot set `report_start`.
fn command_of(call: &Call) -> Option<DeviceCommandId> {
    let id = call.request_id.strip_prefix("command-").filter(|_| call.report_start)?;
    id.parse().ok().map(DeviceCommandId)
}

impl Session {
    /// Accepts a reply to `command`, which an earlier connection has published as the call `id`.
    pub(in crate::api::mqtt) fn expect_resent_reply(&mut self, id: CallId, command: DeviceCommandId) {
        self.recent_results.expect(id, Some(command), Known::Repeatable);
    }

    /// Handles a `Call` frame. The rest of a large payload follows in chunks.
    pub(super) fn called(&mut self, mut call: Box<Call>, now: Instant, effects: &mut Effects) {
        if self.refuses_calls() {
            return effects.refuse(call.tag, RefusedReason::Stopping, CREDENTIAL_ENDED);
        }
        // Most firmware ignores unknown actions, and would be ejected for ignoring the probe.
        if is_health_probe(&call) && !self.has_health_action {
            return effects.refuse(call.tag, RefusedReason::ActionUnknown, "");
        }
        if !fits_in_topic(&call.action) {
            let message = "the action contains a character that is not allowed in an MQTT topic";
            return effects.refuse(call.tag, RefusedReason::ActionUnknown, message);
        }
        if call.payload_bytes > self.encoder.max_packet_bytes() as u64 {
            return self.refuse_too_large(call.tag, call.payload_bytes, effects);
        }
        if call.payload_bytes > call.payload.len() as u64 {
            let assembly = Assembly::new(std::mem::take(&mut call.payload), call.payload_bytes);
            self.calls.get_or_insert_default().arriving.insert(call.tag, (call, assembly));
        } else {
            let id = self.id_of(&call);
            self.deliver(id, call, now, effects);
        }
    }

    /// Handles a payload chunk of a large call.
    pub(super) fn continued(&mut self, chunk: Chunk, now: Instant, effects: &mut Effects) {
        let Some(calls) = &mut self.calls else { return };
        let Some((_, assembly)) = calls.arriving.get_mut(&chunk.tag) else { return };
        // The chunks come from this process, so they add up.
        if assembly.push(chunk.data, chunk.last) == Assembled::Whole
            && let Some((mut call, assembly)) = calls.arriving.remove(&chunk.tag)
        {
            call.payload = assembly.into_payload().into_bytes();
            let id = self.id_of(&call);
            self.deliver(id, call, now, effects);
            self.release_if_idle();
        }
    }

    fn id_of(&mut self, call: &Call) -> CallId {
        if call.idempotent {
            let caller = if call.report_start { "" } else { &call.caller };
            let request_id = rollcall_session::scoped_request_id(caller, &call.request_id);
            return CallId::of_idempotent(&request_id, &call.action, &call.payload);
        }
        if is_health_probe(call) {
            return self.probe_id();
        }
        self.numbered_calls += 1;
        CallId::new(self.options.instance.wrapping_add(self.numbered_calls))
    }

    /// Health probes are never cancelled. They share one ID, so that unanswered ones do not
    /// accumulate.
    fn probe_id(&self) -> CallId {
        CallId::new(self.options.instance)
    }

    /// Publishes a complete call, or ends it.
    fn deliver(&mut self, id: CallId, mut call: Box<Call>, now: Instant, effects: &mut Effects) {
        let may_be_running = match self.recent_results.get(id) {
            Some(Known::Result(result)) => return effects.result(call.tag, (**result).clone()),
            Some(Known::Lost) => return effects.refuse(call.tag, RefusedReason::ReplyLost, ""),
            Some(Known::Repeatable) => false,
            Some(Known::Pending { repeat_at }) => repeat_at.is_none_or(|at| now < at),
            None => {
                call.idempotent && self.calls.as_ref().is_some_and(|calls| calls.running.contains_key(&id))
            }
        };
        let Some(route) = self.subscriptions.route(self.encoder.version(), id, &call.action) else {
            // Callers retry after this refusal, and a device command stays queued.
            if self.subscriptions.is_empty() {
                let message = "the MQTT device is connected, but has not subscribed to `call/#`";
                return effects.refuse(call.tag, RefusedReason::Stopping, message);
            }
            let message =
                format!("the MQTT device has no subscription that matches `call/ID/{}`", call.action);
            return effects.refuse(call.tag, RefusedReason::ActionUnknown, message);
        };
        let earlier = self.calls.as_mut().and_then(|calls| calls.remove_running(id));
        if let Some(earlier) = earlier.filter(|_| !is_health_probe(&call)) {
            // The result of the earlier attempt of this idempotent call goes to this attempt.
            effects.confirm_cancel(earlier.tag, true);
        }
        if !may_be_running {
            let payload = std::mem::take(&mut call.payload);
            if let Err(bytes) = self.encoder.call(id, route, &call, payload, &mut effects.output) {
                return self.refuse_too_large(call.tag, bytes as u64, effects);
            }
        }
        if call.idempotent && (!may_be_running || self.recent_results.get(id).is_none()) {
            self.recent_results.expect(id, command_of(&call), Known::Pending { repeat_at: None });
        }
        let calls = self.calls.get_or_insert_default();
        calls.running.insert(id, RunningCall { tag: call.tag, abandoned_at: None, since: now });
        calls.ids.insert(call.tag, id);
    }

    fn refuse_too_large(&self, tag: u64, bytes: u64, effects: &mut Effects) {
        let limit = self.encoder.max_packet_bytes();
        let message = format!(
            "the call needs an MQTT packet of at least {bytes} bytes, but the device accepts {limit}"
        );
        effects.refuse(tag, RefusedReason::TooLarge, message);
    }

    /// Handles a `Cancel` frame. MQTT cannot cancel a call, so a running one keeps occupying the
    /// device for a moment.
    pub(super) fn cancelled(&mut self, tag: u64, now: Instant, effects: &mut Effects) {
        let Some(calls) = &mut self.calls else { return };
        if let Some(id) = calls.ids.get(&tag) {
            if let Some(call) = calls.running.get_mut(id) {
                let at = *call.abandoned_at.get_or_insert(now + MQTT_CANCELLED_CALL_TIMEOUT);
                calls.cancelled.insert((at, *id));
                self.recent_results.abandon(*id, now);
                // Packets from the first half of the wait may have been the last ones before the device
                // fell asleep. An impatient caller proves nothing.
                let waited = now - call.since;
                let is_conclusive =
                    waited >= MQTT_CANCELLED_CALL_TIMEOUT || self.recent_results.command(*id).is_some();
                self.is_asleep |= is_conclusive && self.last_received <= call.since + waited / 2;
            }
            return;
        }
        if calls.arriving.remove(&tag).is_some() {
            effects.confirm_cancel(tag, false);
            self.release_if_idle();
        }
    }

    /// Removes and returns the running call `id`.
    pub(super) fn finish(&mut self, id: CallId) -> Option<RunningCall> {
        let call = self.calls.as_mut()?.remove_running(id);
        self.release_if_idle();
        call
    }

    /// Returns whether the device is running a call that a caller is waiting for, or is making one.
    pub(super) fn has_awaited_calls(&self) -> bool {
        self.open_requests > 0
            || self.calls.as_ref().is_some_and(|calls| {
                let probes = usize::from(calls.running.contains_key(&self.probe_id()));
                calls.running.len() > calls.cancelled.len() + probes
            })
    }

    /// Returns when [`Self::expire_calls`] must be called next.
    pub(super) fn calls_deadline(&self) -> Option<Instant> {
        self.calls.as_ref()?.cancelled.first().map(|(at, _)| *at)
    }

    /// Ends the cancelled calls that have waited too long for a reply.
    pub(super) fn expire_calls(&mut self, now: Instant, effects: &mut Effects) {
        while let Some(&(at, id)) = self.calls.as_ref().and_then(|calls| calls.cancelled.first())
            && at <= now
            && let Some(call) = self.finish(id)
        {
            effects.confirm_cancel(call.tag, true);
        }
    }

    /// Refuses the undelivered calls of a connection that is ending, so that they can be retried. The
    /// router fails the running ones with an unknown outcome.
    pub(super) fn refuse_undelivered(&mut self, effects: &mut Effects) {
        let Some(calls) = self.calls.take() else { return };
        for tag in calls.arriving.into_keys() {
            effects.refuse(
                tag,
                RefusedReason::Stopping,
                "the device disconnected before it received the call",
            );
        }
    }

    fn release_if_idle(&mut self) {
        self.calls.take_if(|calls| calls.is_empty());
    }
}
