//! Outlier detection for devices whose connection works but whose handlers hang.
//!
//! A call can be slow for good reasons, so timeouts alone never eject a device. Three consecutive
//! timeouts, or a cancelled call that never returns, make the device *suspect*. The node then
//! probes it by calling the built-in action `rollcall.health`, which runs in the same context as
//! the other handlers.
//!
//! If the probe fails or times out, the device is *ejected* and receives no calls. Probing
//! continues with exponential backoff, and any successful reply, even a late one, readmits the
//! device.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits;

/// The health state machine of one device.
#[derive(Debug)]
pub(crate) struct Health {
    state: HealthState,
    /// Number of consecutive calls that timed out on the device.
    timeouts: u32,
    /// When the outstanding probe was sent, if there is one.
    probed: Option<Instant>,
    /// Earliest time for the next probe.
    next_probe: Option<Instant>,
    /// Delay between probes. Doubles while the device is ejected.
    pause: Duration,
    probes: u32,
    /// Set if the agent does not implement the health action, which disables ejection.
    probe_unsupported: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthState {
    Well,
    /// The device is being probed, but still receives calls.
    Suspect,
    /// The device failed a probe and receives no calls.
    Ejected,
}

/// An action that the session must carry out.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HealthAction {
    /// Send a probe with this sequence number.
    Probe(u32),
    /// Stop sending calls to the device.
    Eject,
    /// Readmit the device, with slow start.
    Readmit,
}

/// The result of a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeResult {
    /// The device replied.
    Alive,
    /// The probe failed or was cancelled.
    Failed,
    /// The agent refused the probe, which is inconclusive.
    Refused,
    /// The agent does not implement the health action.
    Unknown,
}

impl Health {
    /// Creates the state for a healthy device.
    pub(crate) fn new() -> Self {
        Self {
            state: HealthState::Well,
            timeouts: 0,
            probed: None,
            next_probe: None,
            pause: limits::MIN_PROBE_DELAY,
            probes: 0,
            probe_unsupported: false,
        }
    }

    pub(crate) fn state(&self) -> HealthState {
        self.state
    }

    /// Records that a handler ran to completion, which clears any suspicion.
    pub(crate) fn answered(&mut self) {
        self.timeouts = 0;
        if self.state == HealthState::Suspect {
            self.state = HealthState::Well;
        }
    }

    /// Records that a call timed out on the device.
    pub(crate) fn timed_out(&mut self, now: Instant) -> Option<HealthAction> {
        self.timeouts = self.timeouts.saturating_add(1);
        if self.timeouts < limits::SUSPECT_TIMEOUTS { None } else { self.suspect(now) }
    }

    /// Advances the timers. `unreturned` is the cancellation time of the oldest cancelled call that
    /// still occupies capacity.
    pub(crate) fn tick(&mut self, unreturned: Option<Instant>, now: Instant) -> Option<HealthAction> {
        let since = |at: Instant| now.saturating_duration_since(at);
        match self.state {
            HealthState::Well if unreturned.is_some_and(|at| since(at) >= limits::UNRETURNED) => {
                self.suspect(now)
            }
            HealthState::Well => None,
            HealthState::Suspect if self.probed.is_some_and(|at| since(at) >= limits::PROBE_TIMEOUT) => {
                Some(self.eject(now))
            }
            HealthState::Suspect => self.probe(now),
            HealthState::Ejected => {
                if self.probed.is_some_and(|at| since(at) >= limits::PROBE_TIMEOUT) {
                    // Allow another probe. A late reply to this one still counts.
                    self.probed = None;
                }
                self.probe(now)
            }
        }
    }

    /// Restarts the timeout of the outstanding probe, if there is one.
    pub(crate) fn postpone(&mut self, now: Instant) {
        self.probed = self.probed.map(|_| now);
    }

    /// Records the result of a probe.
    pub(crate) fn probed(&mut self, end: ProbeResult, now: Instant) -> Option<HealthAction> {
        self.probed = None;
        match (self.state, end) {
            (state, ProbeResult::Alive) => {
                self.timeouts = 0;
                self.pause = limits::MIN_PROBE_DELAY;
                self.next_probe = Some(now + self.pause);
                self.state = HealthState::Well;
                (state == HealthState::Ejected).then_some(HealthAction::Readmit)
            }
            (HealthState::Suspect, ProbeResult::Failed) => Some(self.eject(now)),
            (HealthState::Well | HealthState::Ejected, ProbeResult::Failed) | (_, ProbeResult::Refused) => {
                None
            }
            (state, ProbeResult::Unknown) => {
                self.probe_unsupported = true;
                self.state = HealthState::Well;
                (state == HealthState::Ejected).then_some(HealthAction::Readmit)
            }
        }
    }

    fn suspect(&mut self, now: Instant) -> Option<HealthAction> {
        if self.probe_unsupported || self.state == HealthState::Ejected {
            return None;
        }
        if self.next_probe.is_some_and(|at| at > now) {
            return None;
        }
        self.state = HealthState::Suspect;
        self.probe(now)
    }

    fn probe(&mut self, now: Instant) -> Option<HealthAction> {
        if self.probe_unsupported || self.probed.is_some() || self.next_probe.is_some_and(|at| at > now) {
            return None;
        }
        self.probed = Some(now);
        self.probes = self.probes.wrapping_add(1);
        self.next_probe = Some(now + self.pause);
        if self.state == HealthState::Ejected {
            self.pause = (self.pause * 2).min(limits::MAX_PROBE_DELAY);
        }
        Some(HealthAction::Probe(self.probes))
    }

    fn eject(&mut self, now: Instant) -> HealthAction {
        self.state = HealthState::Ejected;
        self.next_probe = Some(now + self.pause);
        HealthAction::Eject
    }
}

#[cfg(test)]
#[path = "health/tests.rs"]
mod tests;
