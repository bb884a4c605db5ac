//! The state machine of a rollout, which releases the commands of one request in waves.
//!
//! All commands are stored at the start. A wave is a *quota*: the number of devices that may have been
//! sent theirs. The first devices to ask get the slots, so no wave waits for a particular device. The
//! rollout has three inputs:
//!
//! - [`Rollout::count`] follows every change of its commands. It pauses the rollout within the Raft
//!   entry that exceeds the failure limit, and [`Rollout::admits`] is checked whenever an attempt is
//!   recorded, so no device is sent the command after that.
//! - [`Rollout::observe`] takes the leader's survey of which devices are connected, and the time. It
//!   begins the first wave, passes waves, and pauses if too many devices have disappeared. Each device
//!   that succeeds is checked once, after the plan's waiting time, in the order of the replies.
//! - An operator sets the plan, resumes or cancels.
//!
//! Each input takes constant time. The tests are with [`crate::commands::ChangeDeviceCommands`].

pub use rollcall_proto::storage::{
    RolloutCounts, RolloutPlan, RolloutProgress, RolloutStatus, RolloutSurvey,
};

use super::{DeviceCommand, DeviceCommandRequest, DeviceCommandState};
use crate::{
    limits::ROLLOUT_RETURN_GRACE,
    model::ids::{AttemptId, LogIndex, RolloutId, UnixMillis},
};

/// The whole of which a plan's shares are parts.
pub const MILLION: u32 = 1_000_000;

/// A rollout and its progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rollout {
    pub id: RolloutId,
    /// The request of its commands, without the payload and metadata.
    pub request: DeviceCommandRequest,
    pub plan: RolloutPlan,
    pub status: RolloutStatus,
    pub counts: RolloutCounts,
    pub progress: RolloutProgress,
    /// The entry that last changed the rollout.
    pub revision: LogIndex,
}

impl Rollout {
    /// Creates a rollout that delivers nothing until it has a plan.
    pub(crate) fn new(id: RolloutId, request: DeviceCommandRequest, revision: LogIndex) -> Self {
        let (plan, status, counts, progress) = Default::default();
        Self { id, request, plan, status, counts, progress, revision }
    }

    pub fn devices(&self) -> u64 {
        self.admitted() + self.counts.unsent + self.counts.expired + self.counts.cancelled
    }

    /// Returns the number of commands that have not ended.
    pub fn open(&self) -> u64 {
        self.counts.unsent + self.counts.retrying + self.counts.running
    }

    /// Returns the number of devices that have a slot in the waves so far.
    pub fn admitted(&self) -> u64 {
        self.counts.retrying + self.counts.running + self.counts.succeeded + self.counts.failed
    }

    /// Returns the index of the current wave, or `None` if all have passed. Waves that would add no
    /// device are skipped.
    pub fn wave(&self) -> Option<usize> {
        self.plan.waves_ppm.iter().position(|share| self.quota_of(*share) > self.progress.passed)
    }

    /// Returns the number of slots up to and including the current wave.
    pub fn quota(&self) -> u64 {
        self.wave().map_or(self.progress.passed, |wave| self.quota_of(self.plan.waves_ppm[wave]))
    }

    fn quota_of(&self, share: u32) -> u64 {
        self.devices().saturating_mul(share.into()).div_ceil(MILLION.into())
    }

    /// Returns whether the first wave has begun, and the rollout is neither paused nor cancelled.
    pub fn is_delivering(&self) -> bool {
        self.status == RolloutStatus::Active && self.progress.wave_began != 0
    }

    pub fn is_paused(&self) -> bool {
        !matches!(self.status, RolloutStatus::Unspecified | RolloutStatus::Active | RolloutStatus::Cancelled)
    }

    /// Returns whether another device may be sent the command now. None is while too many devices seem lost.
    pub fn has_free_slot(&self) -> bool {
        self.is_delivering() && self.progress.doubt_unix_ms == 0 && self.admitted() < self.quota()
    }

    /// Returns whether the rollout allows an attempt of `command`. For one that may already be running,
    /// see [`DeviceCommand::may_restart`].
    pub fn admits(&self, command: &DeviceCommand) -> bool {
        command.attempts > 0 || if command.is_retry { self.is_delivering() } else { self.has_free_slot() }
    }

    /// Returns whether devices that have succeeded have yet to outlive the waiting time.
    pub fn has_unchecked(&self) -> bool {
        self.plan.wait_ms > 0
            && self.progress.checked_unix_ms < self.progress.succeeded_unix_ms
            && (self.open() > 0 || !self.plan.skips_last_wait)
    }

    /// Returns whether [`Self::observe`] could have an effect.
    pub fn needs_survey(&self, now: UnixMillis) -> bool {
        let has_work = self.wave().is_some() || self.counts.running > 0 || self.progress.doubt_unix_ms != 0;
        self.status == RolloutStatus::Active
            && (self.progress.wave_began != 0 || self.plan.start_time_unix_ms <= now.0)
            && (self.open() > 0 && has_work || self.has_unchecked())
    }

    /// Returns whether `survey` would change the rollout.
    pub fn is_changed_by(&self, survey: &RolloutSurvey, now: UnixMillis) -> bool {
        let mut next = self.clone();
        next.observe(survey, now, AttemptId(u64::MAX));
        next != *self
    }

    fn is_last_wave(&self) -> bool {
        self.quota() >= self.devices()
    }

    /// Records that the command `old` has become, or has been replaced by, `new`.
    pub(crate) fn count(&mut self, old: Option<&DeviceCommand>, new: &DeviceCommand) {
        if let Some(old) = old {
            let counter = self.counter(old);
            *counter = counter.saturating_sub(1);
        }
        *self.counter(new) += 1;
        // Devices that connect late must not keep the last wave from passing.
        let restarts_wait = new.pending_attempt().is_some() && (new.is_retry || !self.is_last_wave());
        let progress = &mut self.progress;
        progress.last_command_id = progress.last_command_id.max(new.id.0);
        progress.accepted_failed = progress.accepted_failed.min(self.counts.failed);
        if restarts_wait {
            progress.delivered_unix_ms = 0;
        }
        if new.state == DeviceCommandState::Succeeded {
            progress.succeeded_unix_ms = progress.succeeded_unix_ms.max(new.ended_at.0);
        }
        self.check_failures();
    }

    fn counter(&mut self, command: &DeviceCommand) -> &mut u64 {
        let counts = &mut self.counts;
        match command.state {
            DeviceCommandState::Succeeded => &mut counts.succeeded,
            DeviceCommandState::Failed | DeviceCommandState::Unanswered => &mut counts.failed,
            DeviceCommandState::Expired => &mut counts.expired,
            DeviceCommandState::Cancelled => &mut counts.cancelled,
            _ if command.attempts > 0 => &mut counts.running,
            _ if command.is_retry => &mut counts.retrying,
            _ => &mut counts.unsent,
        }
    }

    /// Returns whether the failures and `lost` devices exceed the limit.
    pub fn exceeds_limit(&self, lost: u64) -> bool {
        let progress = &self.progress;
        let failed = self.counts.failed.saturating_sub(progress.accepted_failed)
            + lost.saturating_sub(progress.accepted_lost);
        let reached = self.admitted().max(progress.expected);
        let share = reached.saturating_mul(self.plan.max_failed_ppm.into()) / u64::from(MILLION);
        failed > self.plan.max_failed.max(share)
    }

    fn check_failures(&mut self) {
        if self.status == RolloutStatus::Active && self.exceeds_limit(self.progress.gone) {
            self.pause(RolloutStatus::TooManyFailures, 0);
        }
    }

    fn pause(&mut self, reason: RolloutStatus, lost: u64) {
        self.status = reason;
        self.progress.pauses += 1;
        self.progress.lost = lost;
        self.progress.doubt_unix_ms = 0;
    }

    /// Advances the rollout to the time `now`. All later attempts have ids above `position`.
    pub(crate) fn observe(&mut self, survey: &RolloutSurvey, now: UnixMillis, position: AttemptId) {
        let is_current = survey.wave_began == self.progress.wave_began
            && survey.checked_from_unix_ms == self.progress.checked_unix_ms;
        if !self.needs_survey(now) || !is_current {
            return;
        }
        let lost = [survey.missing, survey.gone].into_iter().fold(self.progress.gone, u64::saturating_add);
        if !self.is_delivering() {
            return self.begin_wave(survey, lost, position);
        }
        let is_last = self.is_last_wave();
        let is_delivered = self.wave().is_some()
            && (is_last && self.progress.delivered_unix_ms != 0 || self.is_delivered(survey, is_last));
        let wait = if is_last && self.plan.skips_last_wait { 0 } else { self.plan.wait_ms };
        let is_due = has_lasted(&mut self.progress.delivered_unix_ms, is_delivered, wait, now);
        if is_delivered {
            // The devices that the wave did not reach must not lower the share of failures.
            self.progress.expected = 0;
            self.check_failures();
            let has_only_failures =
                self.counts.succeeded == 0 && self.counts.failed > self.progress.accepted_failed;
            if has_only_failures && !is_last && self.is_delivering() {
                self.pause(RolloutStatus::TooManyFailures, 0);
            }
        }
        if !self.is_delivering() {
            return;
        }
        let earlier_results = if is_last { 0 } else { self.progress.passed };
        let has_no_result = self.counts.succeeded + self.counts.failed <= earlier_results;
        let has_no_survivor =
            !is_last && self.counts.succeeded <= self.progress.gone.saturating_add(survey.gone);
        let is_untested =
            is_delivered && (has_no_result || has_no_survivor) && lost > self.progress.accepted_lost;
        let is_in_doubt = is_untested || self.exceeds_limit(lost);
        let grace = ROLLOUT_RETURN_GRACE.as_millis() as u64;
        if has_lasted(&mut self.progress.doubt_unix_ms, is_in_doubt, grace, now) {
            return self.pause(RolloutStatus::DevicesLost, lost);
        }
        if is_in_doubt {
            return;
        }
        self.progress.checked_unix_ms = survey.checked_unix_ms;
        self.progress.gone = self.progress.gone.saturating_add(survey.checked_gone);
        let is_checked = wait == 0
            || survey.unchecked_unix_ms == 0
            || is_last && survey.unchecked_unix_ms > self.progress.delivered_unix_ms;
        if is_due && is_checked {
            self.progress.passed = self.quota();
            self.begin_wave(survey, lost, position);
        }
    }

    /// Returns whether the current wave has all the results that it can get.
    fn is_delivered(&self, survey: &RolloutSurvey, is_last: bool) -> bool {
        let counts = &self.counts;
        let is_sent = if is_last {
            survey.reachable == 0 && counts.succeeded > 0
        } else {
            self.admitted() >= self.quota() && counts.retrying == 0
        };
        counts.running <= survey.missing && (is_sent || counts.unsent + counts.retrying == 0)
    }

    fn begin_wave(&mut self, survey: &RolloutSurvey, lost: u64, position: AttemptId) {
        self.progress.expected = self.quota().min(self.admitted().saturating_add(survey.reachable));
        self.progress.accepted_lost = self.progress.accepted_lost.min(lost);
        self.progress.wave_began = position.0;
        self.progress.delivered_unix_ms = 0;
    }

    /// Activates a new rollout, or replaces the plan. A limit that covers the failures ends their pause.
    pub(crate) fn set_plan(&mut self, plan: &RolloutPlan) {
        let limit = |plan: &RolloutPlan| (plan.max_failed, plan.max_failed_ppm);
        let has_new_limit = limit(&self.plan) != limit(plan);
        self.plan = plan.clone();
        let is_covered = self.status == RolloutStatus::TooManyFailures
            && has_new_limit
            && !self.exceeds_limit(self.progress.gone);
        if self.status == RolloutStatus::Unspecified || is_covered {
            self.status = RolloutStatus::Active;
        }
        self.check_failures();
    }

    /// Ends the pause with the number `pause`, and accepts the failures and lost devices so far.
    pub(crate) fn resume(&mut self, pause: u64) {
        let lost = self.progress.lost.max(self.progress.gone);
        if self.end_pause(pause) {
            self.progress.accepted_lost = self.progress.accepted_lost.max(lost);
        }
    }

    /// Like [`Self::resume`], but lost devices must return before any further device is sent the command.
    pub(crate) fn retry(&mut self, pause: u64, now: UnixMillis) {
        let has_lost = self.progress.lost > 0;
        if self.end_pause(pause) && has_lost {
            self.progress.doubt_unix_ms = now.0;
        }
    }

    fn end_pause(&mut self, pause: u64) -> bool {
        let is_current = self.is_paused() && self.progress.pauses == pause;
        if is_current {
            self.status = RolloutStatus::Active;
            self.progress.accepted_failed = self.counts.failed;
            self.progress.lost = 0;
        }
        is_current
    }

    /// Pauses a rollout that was restored from a backup, because it may have advanced or been stopped
    /// since. The restore ends its open commands with an unknown outcome unless they are idempotent.
    pub(crate) fn restored(&mut self) {
        if self.open() > 0 && (self.status == RolloutStatus::Active || self.is_paused()) {
            self.pause(RolloutStatus::Restored, 0);
        }
        if !self.request.is_idempotent() {
            let failed = self.counts.failed + self.open();
            self.counts = RolloutCounts { unsent: 0, retrying: 0, running: 0, failed, ..self.counts };
        }
    }
}

/// Tracks in `since` for how long `condition` has held, and returns whether that is `millis` or more.
fn has_lasted(since: &mut u64, condition: bool, millis: u64, now: UnixMillis) -> bool {
    if !condition {
        *since = 0;
    } else if *since == 0 {
        *since = now.0;
    }
    condition && since.saturating_add(millis) <= now.0
}
