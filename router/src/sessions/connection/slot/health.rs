//! Sends health probes, and ejects or readmits the device as `placement::health` decides. Also
//! reports the results of calls to `placement::failing`.

use std::sync::Arc;

use compact_str::CompactString;
use rollcall_proto::device::{self, RefusedReason, attach_response::Frame};
use tokio::time::Instant;

use super::{FrameStatus, OpenSlot, Outbox, frame};
use crate::{
    limits,
    placement::{
        failing::{CallFault, Streaks},
        health::{Health, HealthAction, HealthState, ProbeResult},
    },
    sessions::{connection::effects::Effects, device::calls::Tag, failures},
};

/// The built-in action for health probes. It runs in the same context as the agent's handlers but
/// does not count against its capacity.
pub(crate) const HEALTH_ACTION: &str = "rollcall.health";
/// The low 32 bits of every probe's tag. The call table never grows that large, so probe tags
/// cannot collide with call tags.
const PROBE_INDEX: u64 = u32::MAX as u64;

/// Returns `true` if `tag` belongs to a health probe.
pub(crate) fn is_probe(tag: Tag) -> bool {
    tag.0 & PROBE_INDEX == PROBE_INDEX
}

impl OpenSlot {
    /// Carries out an action requested by the health state machine.
    pub(crate) fn carry_out(
        &mut self,
        order: Option<HealthAction>,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) {
        let Some(order) = order else { return };
        let metrics = &Arc::clone(&self.context).metrics;
        match order {
            HealthAction::Probe(number) => {
                metrics.health_calls.increment(1);
                outbox.push_control(frame(self.live.slot, self.health_call(number)));
            }
            HealthAction::Eject => {
                metrics.ejected.increment(1);
                metrics.ejected_now.increment(1.0);
                tracing::info!(device = %self.live.key, "ejecting device after a failed health check");
                let mut ended = Vec::new();
                self.device.eject(&mut ended);
                self.report(ended, outbox, effects, |_| failures::ejected());
            }
            HealthAction::Readmit => {
                metrics.ejected_now.decrement(1.0);
                tracing::info!(device = %self.live.key, "readmitting device after a successful health check");
                self.device.readmit(now);
                self.live.status.change_streaks(Streaks::clear);
            }
        }
        self.show(now);
    }

    /// Builds a health probe. The node does not add it to the call table or expire it, because even
    /// a late reply shows that the handlers have recovered.
    fn health_call(&self, number: u32) -> Frame {
        let call = device::Call {
            tag: u64::from(number) << 32 | PROBE_INDEX,
            epoch: self.live.epoch.0,
            action: HEALTH_ACTION.to_owned(),
            remaining: prost_types::Duration::try_from(limits::PROBE_TIMEOUT).ok(),
            ..device::Call::default()
        };
        Frame::Call(call.into())
    }

    /// Handles the result of a probe.
    pub(crate) fn probed(
        &mut self,
        end: ProbeResult,
        now: Instant,
        outbox: &mut Outbox,
        effects: &mut Effects,
    ) -> FrameStatus {
        let order = self.health.probed(end, now);
        self.carry_out(order, now, outbox, effects);
        FrameStatus::Expected
    }

    /// Maps the agent's reason for refusing a probe to a probe result.
    pub(crate) fn refused_probe(reason: RefusedReason) -> ProbeResult {
        match reason {
            RefusedReason::ActionUnknown => ProbeResult::Unknown,
            RefusedReason::Unspecified
            | RefusedReason::Busy
            | RefusedReason::StaleEpoch
            | RefusedReason::Stopping
            | RefusedReason::TooLarge
            | RefusedReason::Expired
            | RefusedReason::RequestIdConflict
            | RefusedReason::ReplyLost => ProbeResult::Refused,
        }
    }

    pub(super) fn note_start(&mut self, tag: Tag, action: &CompactString, now: Instant) {
        self.device.set_written(tag, action, self.live.epoch);
        if self.live.status.has_streaks() {
            self.live.status.change_streaks(|streaks| streaks.started(action, now));
        }
    }

    /// Counts a handler's result, unless the call has already timed out or been cancelled.
    pub(super) fn note_result(&self, tag: Tag, fault: Option<CallFault>, now: Instant) {
        if (fault.is_none() && !self.live.status.has_streaks()) || self.device.waiter(tag).is_none() {
            return;
        }
        if let Some(fault) = fault {
            self.note_failure(tag, fault, now);
        } else if let Some(action) = self.device.action(tag) {
            self.live.status.change_streaks(|streaks| streaks.succeeded(action));
        }
    }

    pub(super) fn note_cancellation(&self, tag: Tag, now: Instant) {
        let is_overdue =
            self.device.running_since(tag).is_some_and(|since| now >= since + limits::ABANDONED_AFTER);
        if is_overdue && self.detachment.is_none() {
            self.note_failure(tag, CallFault::Timeout, now);
        }
    }

    fn note_failure(&self, tag: Tag, fault: CallFault, now: Instant) {
        let status = &self.live.status;
        // The handler is not at fault if the whole device does not respond.
        if let Some(action) = self.device.action(tag).filter(|_| !status.is_silent() && !status.is_asleep()) {
            status.change_streaks(|streaks| streaks.failed(action, fault, now));
        }
    }

    /// Records that a call timed out on the device.
    pub(crate) fn timed_out(&mut self, tag: Tag, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        // Ignore timeouts while the session is detached, because they do not indicate hung
        // handlers.
        if self.detachment.is_some() {
            return;
        }
        self.note_failure(tag, CallFault::Timeout, now);
        let order = self.suspecting(|health| health.timed_out(now));
        self.carry_out(order, now, outbox, effects);
    }

    /// Restarts the timeout of a probe, because the probe or its reply may be behind a payload that is
    /// making progress.
    pub(crate) fn postpone_probe(&mut self, now: Instant) {
        self.health.postpone(now);
    }

    /// Advances the timers of the health state machine.
    pub(crate) fn watch_health(&mut self, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        // A detached device cannot be probed.
        if self.detachment.is_some() {
            return;
        }
        let unreturned = self.device.unreturned();
        let order = self.suspecting(|health| health.tick(unreturned, now));
        self.carry_out(order, now, outbox, effects);
        self.show(now);
    }

    fn suspecting(&mut self, step: impl FnOnce(&mut Health) -> Option<HealthAction>) -> Option<HealthAction> {
        let before = self.health.state();
        let order = step(&mut self.health);
        if before == HealthState::Well && self.health.state() == HealthState::Suspect {
            self.context.metrics.suspect.increment(1);
        }
        order
    }

    /// Publishes the session's concurrency limit, weight and ejection state for readers that do not
    /// hold the connection's lock.
    pub(crate) fn show(&self, now: Instant) {
        let ejected = self.health.state() == HealthState::Ejected;
        self.live.status.set(self.device.limit(now), self.device.percent(now), ejected);
        self.live.status.set_mode(self.device.mode());
    }

    /// Removes the session from the gauge of ejected devices.
    pub(crate) fn forget_health(&self) {
        if self.health.state() == HealthState::Ejected {
            self.context.metrics.ejected_now.decrement(1.0);
        }
    }
}
