//! Pure rules for arbitrating between agent processes that use the same device ID.
//!
//! The first few takeovers are admitted immediately, because devices do get restarted and replaced.
//! If takeovers continue, the current process keeps the device for a hold time that doubles with
//! each takeover, and competing processes have to wait. The node cannot determine which process is
//! the real device, so the processes alternate at increasing intervals.

use std::time::Duration;

use compact_str::CompactString;
use hashbrown::HashMap;
use rollcall_registry::model::ids::{DeviceKey, Epoch};
use tokio::time::Instant;

use crate::limits;

/// The takeover history of recently contested devices.
#[derive(Debug)]
pub(crate) struct DuplicateIds {
    histories: HashMap<DeviceKey, TakeoverHistory>,
    swept: Instant,
}

#[derive(Debug)]
struct TakeoverHistory {
    /// Number of takeovers, each within `limits::TAKEOVER_MEMORY` of the previous one.
    takeovers: u32,
    last: Instant,
    /// Remote address of the process that currently has the device.
    holder_from: CompactString,
    /// Other processes wait until this time, so that an admitted one can complete its takeover.
    expected_until: Instant,
    /// Epoch and time of the last liveness check. `None` if there has been none since the last
    /// takeover, or if it failed.
    asked: Option<(Epoch, Instant)>,
    /// When a takeover was last logged.
    logged: Option<Instant>,
    /// See [`DuplicateIds::confirm`].
    is_confirmed: bool,
}

/// The decision on an attach that would take a device over from another process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TakeoverDecision {
    /// Admit the attach.
    Admit,
    /// Run a liveness check on the current process. If it is unresponsive, admit the attach.
    /// Otherwise refuse the attach for the given time.
    Ask(Duration),
    /// Refuse the attach for the given time.
    Wait(Duration),
}

/// A takeover beyond the number that is normal for a healthy device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Flap {
    /// Number of takeovers so far.
    pub(crate) takeovers: u32,
    /// Remote address of the process that lost the device.
    pub(crate) former_from: CompactString,
    pub(crate) log: TakeoverLog,
}

/// Whether to log a takeover. Logging is rate-limited per device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum TakeoverLog {
    Now,
    /// Skip it, because another was logged recently.
    LoggedRecently,
}

impl TakeoverHistory {
    fn new(holder_from: CompactString, now: Instant) -> Self {
        Self {
            takeovers: 1,
            last: now,
            holder_from,
            expected_until: now,
            asked: None,
            logged: None,
            is_confirmed: false,
        }
    }

    /// Returns the hold time of the process that took over last.
    fn keep(&self) -> Duration {
        match self.takeovers.checked_sub(limits::TAKEOVERS_FREE + 1) {
            None => Duration::ZERO,
            Some(beyond) => {
                limits::MIN_TAKEOVER_KEEP.saturating_mul(1 << beyond.min(16)).min(limits::MAX_TAKEOVER_KEEP)
            }
        }
    }

    fn is_over(&self, now: Instant) -> bool {
        now.saturating_duration_since(self.last) >= limits::TAKEOVER_MEMORY
    }
}

impl DuplicateIds {
    pub(crate) fn new(now: Instant) -> Self {
        Self { histories: HashMap::new(), swept: now }
    }

    /// Returns `true` if any takeover is on record.
    pub(crate) fn any(&self) -> bool {
        !self.histories.is_empty()
    }

    /// Returns the number of recent takeovers of `device`.
    pub(crate) fn takeovers(&self, device: &DeviceKey, now: Instant) -> u32 {
        let history = self.histories.get(device).filter(|history| !history.is_over(now));
        history.map_or(0, |history| history.takeovers)
    }

    /// Records that the latest takeover of `device` ended a session that was still open on this node.
    /// To other nodes, a client that disconnects and immediately reconnects looks the same, because
    /// its new session can be committed before the end of its previous one.
    pub(crate) fn confirm(&mut self, device: &DeviceKey) {
        if let Some(history) = self.histories.get_mut(device) {
            history.is_confirmed = true;
        }
    }

    /// Records that another node has lost the latest session of `device`, and is the one to report it.
    pub(crate) fn lost_elsewhere(&mut self, device: &DeviceKey) {
        if let Some(history) = self.histories.get_mut(device) {
            history.is_confirmed = false;
        }
    }

    /// Returns the devices that have had more than `limits::TAKEOVERS_FREE` recent takeovers, if the
    /// latest is confirmed.
    pub(crate) fn contested(&self, now: Instant) -> Vec<DeviceKey> {
        let is_contested = |history: &TakeoverHistory| {
            history.is_confirmed && history.takeovers > limits::TAKEOVERS_FREE && !history.is_over(now)
        };
        let contested = self.histories.iter().filter(|(_, history)| is_contested(history));
        contested.map(|(device, _)| device.clone()).collect()
    }

    /// Records a takeover by a process at the address `from`. Returns a [`Flap`] if there have been
    /// more than `limits::TAKEOVERS_FREE`.
    pub(crate) fn taken_over(&mut self, device: &DeviceKey, from: &str, now: Instant) -> Option<Flap> {
        let Some(history) = self.histories.get_mut(device).filter(|history| !history.is_over(now)) else {
            self.remember(device, from, now);
            return None;
        };
        history.takeovers = history.takeovers.saturating_add(1);
        history.last = now;
        history.is_confirmed = false;
        (history.expected_until, history.asked) = (now, None);
        let former_from = std::mem::replace(&mut history.holder_from, from.into());
        if history.takeovers <= limits::TAKEOVERS_FREE {
            return None;
        }
        let recently =
            |logged: Instant| now.saturating_duration_since(logged) < limits::TAKEOVER_LOG_INTERVAL;
        let log =
            if history.logged.is_some_and(recently) { TakeoverLog::LoggedRecently } else { TakeoverLog::Now };
        if log == TakeoverLog::Now {
            history.logged = Some(now);
        }
        Some(Flap { takeovers: history.takeovers, former_from, log })
    }

    /// Decides on an attach that would take `device` over from the session with the epoch `holder`.
    pub(crate) fn attach(&mut self, device: &DeviceKey, holder: Epoch, now: Instant) -> TakeoverDecision {
        let Some(history) = self.histories.get_mut(device).filter(|history| !history.is_over(now)) else {
            self.histories.remove(device);
            return TakeoverDecision::Admit;
        };
        let keep = history.keep();
        if keep.is_zero() {
            return TakeoverDecision::Admit;
        }
        let until = (history.last + keep).max(history.expected_until);
        let wait = until.saturating_duration_since(now);
        if wait.is_zero() {
            history.expected_until = now + limits::TAKEOVER_EXPECTED;
            return TakeoverDecision::Admit;
        }
        // A recent check counts only if it was for the same session.
        let lately = |(of, at): (Epoch, Instant)| {
            of == holder && now.saturating_duration_since(at) < limits::LIVENESS_INTERVAL
        };
        if history.asked.is_some_and(lately) {
            return TakeoverDecision::Wait(wait);
        }
        history.asked = Some((holder, now));
        TakeoverDecision::Ask(wait)
    }

    /// Records a failed liveness check, so that the next attach checks again instead of waiting.
    pub(crate) fn is_dead(&mut self, device: &DeviceKey) {
        if let Some(history) = self.histories.get_mut(device) {
            history.asked = None;
        }
    }

    /// Starts a history for `device`. If the table is full, first evicts expired entries and
    /// entries that are older than `TAKEOVER_SWEEP` with at most `TAKEOVERS_FREE` takeovers. If
    /// that frees no space, the takeover is not recorded.
    fn remember(&mut self, device: &DeviceKey, from: &str, now: Instant) {
        if self.histories.len() >= limits::TAKEOVER_RECORDS && !self.histories.contains_key(device) {
            if now.saturating_duration_since(self.swept) < limits::TAKEOVER_SWEEP {
                return;
            }
            self.swept = now;
            self.histories.retain(|_, history| {
                let fresh = now.saturating_duration_since(history.last) < limits::TAKEOVER_SWEEP;
                !history.is_over(now) && (fresh || history.takeovers > limits::TAKEOVERS_FREE)
            });
            if self.histories.len() >= limits::TAKEOVER_RECORDS {
                return;
            }
        }
        self.histories.insert(device.clone(), TakeoverHistory::new(from.into(), now));
    }
}

#[cfg(test)]
mod tests;
