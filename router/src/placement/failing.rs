//! Detects an action that keeps failing on a device whose health probes succeed, such as an `exec:`
//! handler whose program hangs.
//!
//! Failures are counted per action, so that the device's other actions neither hide the fault nor
//! suffer from it. A caller can cause failures too, with a short timeout or a bad payload, so they never
//! make a device refuse calls. If they are timeouts, the device counts as full for group calls to that
//! action, except for a periodic trial. One success ends all of this.

use compact_str::CompactString;
use tokio::time::Instant;

use crate::limits;

/// How a call failed on its device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallFault {
    /// The handler did not reply before the call's deadline.
    Timeout,
    /// The handler returned an error.
    Error,
}

/// An action whose recent calls have all failed on one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailingAction {
    pub action: CompactString,
    /// How the latest call failed.
    pub fault: CallFault,
}

#[derive(Debug)]
struct Streak {
    latest: FailingAction,
    failures: u32,
    /// When a call to the action last started or failed.
    tried: Instant,
}

/// The consecutive failures of one device's actions.
#[derive(Debug, Default)]
pub(crate) struct Streaks(Vec<Streak>);

impl Streaks {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn clear(&mut self) {
        self.0 = Vec::new();
    }

    pub(crate) fn started(&mut self, action: &str, now: Instant) {
        self.0.iter_mut().filter(|it| it.latest.action == action).for_each(|streak| streak.tried = now);
    }

    pub(crate) fn succeeded(&mut self, action: &str) {
        self.remove(action);
    }

    pub(crate) fn failed(&mut self, action: &str, fault: CallFault, now: Instant) {
        let failures = self.remove(action).map_or(1, |streak| streak.failures.saturating_add(1));
        self.0.truncate(limits::FAILING_ACTIONS - 1);
        let latest = FailingAction { action: action.into(), fault };
        self.0.insert(0, Streak { latest, failures, tried: now });
    }

    /// Returns the failing action with the most failures.
    pub(crate) fn failing(&self, now: Instant) -> Option<FailingAction> {
        let recent = self.long().filter(|streak| now < streak.tried + limits::FAILING_TTL);
        recent.max_by_key(|streak| streak.failures).map(|streak| streak.latest.clone())
    }

    /// Returns whether group calls to `action` should prefer other devices.
    pub(crate) fn is_avoided(&self, action: &str, now: Instant) -> bool {
        self.long().any(|Streak { latest, tried, .. }| {
            latest.action == action
                && latest.fault == CallFault::Timeout
                && now < *tried + limits::FAILING_TRIAL
        })
    }

    fn long(&self) -> impl Iterator<Item = &Streak> {
        self.0.iter().filter(|streak| streak.failures >= limits::FAILING_STREAK)
    }

    fn remove(&mut self, action: &str) -> Option<Streak> {
        let position = self.0.iter().position(|streak| streak.latest.action == action)?;
        Some(self.0.remove(position))
    }
}
