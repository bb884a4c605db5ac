//! The state of one session on a connection, protected by the connection's lock.
//!
//! [`OpenSlot`] connects the session's call state machine, [`Device`], to the device protocol by
//! turning its decisions into frames and failures. The submodules handle `results`, `events`,
//! `health` probes, the `handover` after a move, and the `detached` period between two connections.

mod detached;
mod events;
mod handover;
mod health;
mod results;

use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use bytes::Bytes;
use hashbrown::HashMap;
use rollcall_proto::device::{self, AttachResponse, attach_response::Frame};
use rollcall_session::{Assembly, FrameScheduler, ReceiveCredit};
use rollcall_transport::Charge;
use tokio::time::Instant;

pub(crate) use self::{
    detached::Detachment,
    events::{ClosedSlot, LateEvents},
    results::{FrameContext, FrameStatus, ResultMemory},
};
use self::{events::SessionEvents, results::PartialResult};
use super::{
    effects::Effects,
    incoming::{DeviceResult, PreviousCall},
    outgoing_frame::OutgoingCall,
};
use crate::{
    context::RouterContext,
    model::{
        call_token::CallToken,
        delivery::{Delivery, IdempotencyKey, OnLoss, Queueing, ReplyTo},
        outcome::{Failure, Outcome, Stage},
    },
    placement::health::{Health, HealthState},
    sessions::{
        device::{
            AcceptedCall, CallToWrite, CancelResult, Device, EndedCall, Refusal, Start,
            calls::{CallInfo, Tag},
        },
        failures::{self, CancelReason, EndCause},
        live_device::LiveSession,
    },
};

/// Identifies a call or its chunked payload by slot and tag. Tag 0 refers to a call from an earlier
/// connection.
pub(crate) type PayloadKey = (u32, Tag);

/// The frames waiting for a connection's transport.
///
/// Control frames are rare, so they are boxed to keep the queue of an idle connection small.
pub(crate) type Outbox = FrameScheduler<Box<AttachResponse>, PayloadKey, PayloadKey>;

/// Builds a control frame for `slot`.
pub(crate) fn frame(slot: u32, frame: Frame) -> Box<AttachResponse> {
    Box::new(AttachResponse { slot, frame: Some(frame) })
}

/// An open session and its calls.
pub(crate) struct OpenSlot {
    /// The session's current version.
    pub(crate) live: Arc<LiveSession>,
    pub(crate) context: Arc<RouterContext>,
    pub(crate) health: Health,
    /// Set once a newer session of the same agent process has superseded this one. Results are
    /// still accepted until this time, and afterwards for as long as a caller is waiting.
    pub(crate) retiring_until: Option<Instant>,
    /// Set while the session is detached.
    pub(crate) detachment: Option<Detachment>,
    /// Whether a newer session of the same agent process has superseded this one.
    pub(crate) has_successor: bool,
    pub(crate) device: Device<ReplyTo, Box<Delivery>>,
    /// Allocated by the session's first event.
    events: Option<Box<SessionEvents>>,
    results: HashMap<Tag, Box<PartialResult>>,
    /// The chunked result with tag 0 that is being reassembled. Boxed because it is rare and idle
    /// sessions must be small.
    replay: Option<Box<Replay>>,
}

// There is one `OpenSlot` per device, so it must fit the allocator's 384-byte size class. The next
// class is a third larger.
const _: () = assert!(size_of::<OpenSlot>() <= 384);

/// A partially received result for a call from an earlier connection.
struct Replay {
    call: PreviousCall,
    result: DeviceResult,
    assembly: Assembly,
    charge: Charge,
}

impl OpenSlot {
    pub(crate) fn new(live: Arc<LiveSession>, context: &Arc<RouterContext>, now: Instant) -> Self {
        let mut device = Device::new(live.profile.capacity.max(1), context.config.device_queue);
        if live.is_returning {
            device.start_slowly(now);
        }
        let slot = Self {
            live,
            context: Arc::clone(context),
            health: Health::new(),
            retiring_until: None,
            detachment: None,
            has_successor: false,
            device,
            events: None,
            results: HashMap::new(),
            replay: None,
        };
        slot.show(now);
        slot
    }

    /// Returns `true` if the session has no calls.
    pub(crate) fn is_idle(&self) -> bool {
        self.device.calls() == 0
    }

    /// Accepts a call and schedules it for sending or queues it. On refusal, returns `reply` with
    /// the failure.
    pub(crate) fn deliver(
        &mut self,
        delivery: impl FnOnce() -> Box<Delivery>,
        terms: DeliveryOptions<'_>,
        reply: ReplyTo,
        outbox: &mut Outbox,
    ) -> Result<Tag, (ReplyTo, Failure)> {
        let named = CallInfo { token: terms.token, deadline: terms.deadline, on_loss: terms.on_loss };
        let admitted = self.device.admit(reply, delivery, named, terms.queueing, terms.now);
        if let Ok(AcceptedCall::Ready(tag) | AcceptedCall::Queued(tag)) = admitted {
            self.allow_for_handover(tag, terms.queueing, terms.now);
        }
        match admitted {
            Ok(AcceptedCall::Ready(tag)) => {
                outbox.push_small((self.live.slot, tag));
                Ok(tag)
            }
            Ok(AcceptedCall::Queued(tag)) => Ok(tag),
            Err((reply, refusal)) => Err((reply, self.not_admitted(refusal))),
        }
    }

    /// Returns how [`Self::deliver`] would treat a call that may be queued.
    pub(crate) fn check_delivery(&self, now: Instant) -> Result<Start, Failure> {
        self.device.admission(Queueing::Allowed, now).map_err(|refusal| self.not_admitted(refusal))
    }

    fn not_admitted(&self, refusal: Refusal) -> Failure {
        self.name(failures::not_admitted(refusal, self.device.backlog()))
    }

    /// Prepares the call `tag` for the transport. Returns `None` if the call has ended, has
    /// expired, or is rejected by `serves` because the node has lost its lease. `first_part`
    /// maps the length of the payload to how much of it the frame may carry.
    pub(crate) fn write(
        &mut self,
        tag: Tag,
        first_part: impl FnOnce(usize) -> usize,
        now: Instant,
        serves: impl FnOnce(CallToken) -> bool,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) -> Option<OutgoingCall> {
        if !self.device.token(tag).is_none_or(serves) {
            if let CancelResult::Unsent(reply, _) = self.device.cancel(tag, now) {
                effects.answer(reply, Err(self.name(failures::fenced())));
            }
            self.promote(now, outbox, effects);
            return None;
        }
        match self.device.take(tag, now) {
            CallToWrite::Gone => None,
            CallToWrite::Late(reply) => {
                effects.answer(reply, Err(self.name(Failure::deadline(Stage::Write, Outcome::NotExecuted))));
                self.promote(now, outbox, effects);
                None
            }
            CallToWrite::Call(mut delivery, mut remaining) => {
                self.context.load_monitor.call_delivered();
                self.note_start(tag, &delivery.action, now);
                if delivery.report_start
                    && let Some(start) = self.device.waiter(tag).and_then(ReplyTo::start)
                {
                    remaining = start.time_limit.map_or(remaining, |limit| limit.min(remaining));
                    start.sent.set();
                }
                let payload_bytes = delivery.payload.len();
                let payload = delivery.payload.take(first_part(payload_bytes as usize));
                let (slot, epoch) = (self.live.slot, self.live.epoch);
                if !delivery.payload.is_empty() {
                    outbox.push_payload((slot, tag), std::mem::take(&mut delivery.payload));
                }
                Some(OutgoingCall { slot, tag, epoch, remaining, delivery, payload, payload_bytes })
            }
        }
    }

    /// Fails a call for its caller and, if it was already sent, cancels it on the device.
    pub(crate) fn cancel(
        &mut self,
        tag: Tag,
        why: CancelReason,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        if why == CancelReason::Cancelled {
            self.note_cancellation(tag, now);
        }
        match self.device.cancel(tag, now) {
            CancelResult::Gone => {}
            CancelResult::Unsent(reply, stage) => {
                effects.answer(reply, Err(self.name(failures::given_up(why, stage, Outcome::NotExecuted))));
                self.promote(now, outbox, effects);
            }
            CancelResult::Sent(reply) => {
                effects
                    .answer(reply, Err(self.name(failures::given_up(why, Stage::Device, Outcome::Unknown))));
                self.send_cancel(tag, outbox);
                if why == CancelReason::Deadline {
                    self.timed_out(tag, now, outbox, effects);
                }
            }
        }
    }

    /// Expires overdue calls, advances the health check and slow start, and reports dropped events.
    pub(crate) fn tick(&mut self, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        let mut ended = Vec::new();
        self.device.expire(now, &mut ended);
        let timeouts: Vec<Tag> = ended.iter().filter_map(|ended| ended.cancel).collect();
        self.report(ended, outbox, effects, Self::too_late);
        timeouts.into_iter().for_each(|tag| self.timed_out(tag, now, outbox, effects));
        self.watch_health(now, outbox, effects);
        self.report_dropped_events(effects);
        self.promote(now, outbox, effects);
    }

    /// Returns `true` if the session has timers that need [`Self::tick`].
    pub(crate) fn needs_ticks(&self, now: Instant) -> bool {
        !self.is_idle()
            || self.retiring_until.is_some()
            || self.health.state() != HealthState::Well
            || self.device.percent(now) < 100
    }

    /// Switches to `live`, a new version of the session, and applies its profile.
    pub(crate) fn update(
        &mut self,
        live: Arc<LiveSession>,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        self.device.set_capacity(live.profile.capacity.max(1));
        self.live.count(0);
        self.live = live;
        self.promote(now, outbox, effects);
    }

    /// Continues the session under a new epoch on the same connection. Unsent calls were routed to
    /// the old epoch, so they fail with `STALE_ROUTE`.
    pub(crate) fn renew(
        &mut self,
        live: Arc<LiveSession>,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        let mut ended = Vec::new();
        self.device.end_unsent(&mut ended);
        self.report(ended, outbox, effects, |ended| {
            failures::session_ended(EndCause::Superseded, ended.outcome)
        });
        self.update(live, now, outbox, effects);
    }

    /// Retires a session that a newer one of the same agent process has superseded. Unsent calls
    /// fail, and results are accepted until `until`.
    pub(crate) fn retire(&mut self, until: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        self.retiring_until = Some(until);
        let mut ended = Vec::new();
        self.device.retire(&mut ended);
        self.report(ended, outbox, effects, |ended| {
            failures::session_ended(EndCause::Superseded, ended.outcome)
        });
    }

    /// Stops routing calls to a device whose agent is stopping, and fails its unsent calls.
    pub(crate) fn stop(&mut self, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        let mut ended = Vec::new();
        self.device.stop(&mut ended);
        self.show(now);
        self.report(ended, outbox, effects, |_| failures::stopping());
    }

    /// Stops routing calls to a device that has sent nothing for the duration `silence`, and fails
    /// its unsent calls. Calls that were sent keep waiting, except stream requests, whose callers repeat them
    /// and decide when to give up.
    pub(crate) fn mark_silent(
        &mut self,
        silence: Duration,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        tracing::info!(device = %self.live.key, ?silence, "device is silent: it responded neither to a call nor to a ping");
        self.live.status.set_silent(true);
        let mut ended = Vec::new();
        self.device.end_unsent(&mut ended);
        self.device.cancel_stream_requests(now, &mut ended);
        self.report(ended, outbox, effects, |ended| Failure {
            outcome: ended.outcome,
            ..failures::silent(silence)
        });
    }

    /// Ends the session and fails all its calls.
    pub(crate) fn end(
        &mut self,
        cause: EndCause,
        outbox: &mut Outbox,
        effects: &mut Effects,
        receiving: &mut ReceiveCredit<PayloadKey>,
    ) {
        let tags: Vec<Tag> = self.results.keys().copied().collect();
        tags.into_iter().for_each(|tag| self.drop_result(tag, receiving));
        self.drop_replay(receiving);
        self.report_dropped_events(effects);
        let mut ended = Vec::new();
        self.device.end(&mut ended);
        self.report(ended, outbox, effects, |ended| failures::session_ended(cause, ended.outcome));
    }

    pub(crate) fn report(
        &mut self,
        ended: Vec<EndedCall<ReplyTo>>,
        outbox: &mut Outbox,
        effects: &mut Effects,
        failure: impl Fn(&EndedCall<ReplyTo>) -> Failure,
    ) {
        for ended in ended {
            let failure = self.name(failure(&ended));
            if let Some(tag) = ended.cancel {
                self.send_cancel(tag, outbox);
            }
            effects.answer(ended.waiter, Err(failure));
        }
    }

    fn too_late(ended: &EndedCall<ReplyTo>) -> Failure {
        Failure::deadline(ended.stage, ended.outcome)
    }

    fn promote(&mut self, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        let mut late = Vec::new();
        while let Some(tag) = self.device.promote(now, &mut late) {
            outbox.push_small((self.live.slot, tag));
        }
        self.report(late, outbox, effects, Self::too_late);
    }

    fn send_cancel(&self, tag: Tag, outbox: &mut Outbox) {
        if self.detachment.is_some() {
            // Send no `Cancel` frame for a detached session, because another session may be using
            // its slot.
            return;
        }
        outbox.drop_payload((self.live.slot, tag));
        let cancel = match self.device.carried(tag) {
            Some(token) => device::Cancel { tag: 0, token: token.to_bytes() },
            None => device::Cancel { tag: tag.0, token: Bytes::new() },
        };
        outbox.push_control(frame(self.live.slot, Frame::Cancel(cancel)));
    }

    fn drop_result(&mut self, tag: Tag, receiving: &mut ReceiveCredit<PayloadKey>) {
        if !self.results.is_empty() && self.results.remove(&tag).is_some() {
            receiving.end((self.live.slot, tag));
        }
    }

    fn name(&self, failure: Failure) -> Failure {
        failure.on_device(self.live.key.device.clone())
    }

    /// Publishes the session's call count for readers that do not hold the connection's lock.
    pub(crate) fn publish(&self) {
        let queued = u32::try_from(self.device.queued()).unwrap_or(u32::MAX);
        let calls = self.device.occupied().saturating_add(queued);
        // Other nodes must not mistake the capacity of an unsubscribed device for spare capacity.
        let unusable = if self.live.status.is_unsubscribed() { self.live.profile.capacity.max(1) } else { 0 };
        self.show_calls(calls, unusable);
    }

    fn show_calls(&self, calls: u32, unusable_capacity: u32) {
        let before = self.live.status.swap_calls(calls);
        // Adding the wrapped difference also handles a decrease.
        let more = u64::from(calls).wrapping_sub(u64::from(before));
        self.context.device_calls.fetch_add(more, Ordering::Relaxed);
        self.live.count(calls.saturating_add(unusable_capacity));
    }
}

impl Drop for OpenSlot {
    /// Removes the session from the call counters and the ejection gauge, however it ended. This
    /// includes the capacity reserved for calls of previous sessions.
    fn drop(&mut self) {
        self.show_calls(0, 0);
        self.forget_health();
    }
}

/// The parameters for delivering a call to a session.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DeliveryOptions<'a> {
    pub(crate) token: CallToken,
    /// What happens to the call if the connection is lost while it runs.
    pub(crate) on_loss: OnLoss,
    pub(crate) deadline: Instant,
    pub(crate) queueing: Queueing,
    /// Whether the call asks for a tunnel or is a stream request, which not every agent supports.
    pub(crate) needs_streams: bool,
    /// The deduplication key, if the call is idempotent.
    pub(crate) name: Option<&'a IdempotencyKey>,
    pub(crate) now: Instant,
}
