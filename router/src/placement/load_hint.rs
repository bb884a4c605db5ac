//! Estimates a group's load on a peer from the peer's last report plus the calls sent since.

use std::time::Duration;

use tokio::time::Instant;

use crate::limits::LOAD_HINT_FRESH;

/// The estimated number of calls on one peer's devices in one group.
#[derive(Debug, Default)]
pub(crate) struct LoadHint {
    reported: Option<(u64, Instant)>,
    sent_since: u64,
    outstanding: u64,
}

impl LoadHint {
    /// Records a call sent to the peer.
    pub(crate) fn sent(&mut self) {
        self.outstanding += 1;
        self.sent_since += 1;
    }

    /// Records the end of a call sent to the peer.
    pub(crate) fn ended(&mut self) {
        self.outstanding = self.outstanding.saturating_sub(1);
    }

    /// Records the peer's report of the group's call count, which includes calls from all origins.
    pub(crate) fn apply_report(&mut self, calls: u64, now: Instant) {
        // No real count exceeds this cap, and a larger value could overflow later arithmetic.
        self.reported = Some((calls.min(u32::MAX.into()), now));
        self.sent_since = 0;
    }

    /// Returns the estimate, which is never below this node's own outstanding calls.
    ///
    /// Reports expire after [`LOAD_HINT_FRESH`], so that a peer that was once full is tried again.
    pub(crate) fn estimate(&self, now: Instant) -> u64 {
        let fresh = |at: Instant| now.saturating_duration_since(at) < LOAD_HINT_FRESH;
        let reported =
            self.reported.filter(|(_, at)| fresh(*at)).map_or(0, |(calls, _)| calls + self.sent_since);
        reported.max(self.outstanding)
    }

    /// Returns `true` if there are no outstanding calls and no recent report, so the hint can be
    /// evicted.
    pub(crate) fn is_idle(&self, now: Instant) -> bool {
        let age = |at: Instant| now.saturating_duration_since(at);
        self.outstanding == 0 && self.reported.is_none_or(|(_, at)| age(at) > Duration::from_secs(60))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn calls_sent_since_last_hint_add_to_estimate() {
        let now = Instant::now();
        let mut hint = LoadHint::default();
        hint.sent();
        hint.apply_report(5, now);
        hint.sent();
        assert_eq!(hint.estimate(now), 6);
        hint.ended();
        hint.apply_report(0, now);
        assert_eq!(hint.estimate(now), 1, "estimate should include this node's calls in flight");
    }

    #[test]
    fn stale_hint_is_ignored() {
        let now = Instant::now();
        let mut hint = LoadHint::default();
        hint.apply_report(1_000, now);
        assert_eq!(hint.estimate(now + LOAD_HINT_FRESH / 2), 1_000);
        assert_eq!(hint.estimate(now + LOAD_HINT_FRESH), 0);
        assert!(!hint.is_idle(now) && hint.is_idle(now + Duration::from_secs(61)));
    }
}
