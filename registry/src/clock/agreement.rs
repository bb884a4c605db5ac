//! Derives the cluster's time from the wall clocks of its voters, free of I/O.
//!
//! The cluster's time is the median of this node's clock and the other voters' clocks, so a single
//! wrong clock does not affect it. The other clocks are advanced on the monotonic clock between
//! probes. A jump of this node's clock is therefore outvoted immediately, not at the next probe.

use super::BootInstant;
use crate::{limits::CLOCK_TOLERANCE, model::ids::UnixMillis};

/// The range in which the median lies, whatever this node's clock reads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Agreement {
    at: BootInstant,
    /// The earliest and the latest possible median at `at`.
    range: (u64, u64),
    /// The same range if a tie is broken towards the earlier time.
    earlier_range: (u64, u64),
}

impl Agreement {
    /// Combines the `clocks` of the other voters at `now`. Returns `None` if there are none.
    ///
    /// `previous` is the cluster's time according to the previous agreement. It breaks the tie if
    /// the number of clocks, including this node's, is even.
    pub(super) fn of(clocks: Vec<UnixMillis>, previous: UnixMillis, now: BootInstant) -> Option<Self> {
        let earlier_range = middle_pair(clocks.clone(), UnixMillis(0))?;
        Some(Self { at: now, range: middle_pair(clocks, previous)?, earlier_range })
    }

    /// Returns the agreement in which a tie is broken towards the earlier time.
    pub(super) fn earlier_on_tie(self) -> Self {
        Self { range: self.earlier_range, ..self }
    }

    /// Returns the median of all clocks, given this node's clock `own`.
    pub(super) fn median(&self, own: UnixMillis, now: BootInstant) -> UnixMillis {
        let elapsed = now.since(self.at).as_millis() as u64;
        let (earliest, latest) = self.range;
        UnixMillis(own.0.clamp(earliest.saturating_add(elapsed), latest.saturating_add(elapsed)))
    }

    /// Returns `own` if it is close to the median, which is less precise, and otherwise the median.
    pub(super) fn time(&self, own: UnixMillis, now: BootInstant) -> UnixMillis {
        let median = self.median(own, now);
        if u128::from(own.0.abs_diff(median.0)) <= CLOCK_TOLERANCE.as_millis() { own } else { median }
    }
}

/// Returns the two middle values of `clocks`, after adding `tie_breaker` if their number is odd.
fn middle_pair(mut clocks: Vec<UnixMillis>, tie_breaker: UnixMillis) -> Option<(u64, u64)> {
    if !clocks.len().is_multiple_of(2) {
        clocks.push(tie_breaker);
    }
    clocks.sort_unstable();
    let middle = clocks.len() / 2;
    let latest = clocks.get(middle)?.0;
    Some((clocks[middle - 1].0, latest))
}

#[cfg(test)]
mod tests {
    use super::*;

    const TRUE_TIME: u64 = 1_000_000_000;
    const DAYS: u64 = 3 * 86_400_000;

    /// Returns the cluster's time 100 ms after the other clocks were read.
    fn time(others: &[u64], own: u64) -> u64 {
        let clocks = others.iter().copied().map(UnixMillis).collect();
        let agreement = Agreement::of(clocks, UnixMillis(TRUE_TIME), BootInstant::from_millis(0)).unwrap();
        agreement.time(UnixMillis(own + 100), BootInstant::from_millis(100)).0 - 100
    }

    #[test]
    fn single_wrong_clock_is_outvoted() {
        for wrong in [TRUE_TIME + DAYS, TRUE_TIME - DAYS] {
            for others in 1..=4 {
                let mut clocks = vec![TRUE_TIME; others];
                assert_eq!(time(&clocks, wrong), TRUE_TIME, "own clock, {others} others");
                clocks[0] = wrong;
                assert_eq!(time(&clocks, TRUE_TIME), TRUE_TIME, "another clock, {others} others");
            }
        }
    }

    #[test]
    fn node_that_starts_with_a_fast_clock_and_one_peer_expires_nothing_early() {
        let wrong = UnixMillis(TRUE_TIME + DAYS);
        let now = BootInstant::default();
        let agreement = Agreement::of(vec![UnixMillis(TRUE_TIME)], wrong, now).unwrap();
        assert_eq!(agreement.earlier_on_tie().time(wrong, now), UnixMillis(TRUE_TIME));
    }

    #[test]
    fn time_follows_a_majority_of_clocks() {
        let later = TRUE_TIME + DAYS;
        assert_eq!(time(&[later, TRUE_TIME], later), later);
        assert_eq!(time(&[later, later], TRUE_TIME), later);
        assert_eq!(time(&[later], later), later);
    }

    #[test]
    fn own_clock_is_used_within_tolerance_or_without_peers() {
        assert_eq!(time(&[TRUE_TIME, TRUE_TIME], TRUE_TIME + 300), TRUE_TIME + 300);
        assert_eq!(Agreement::of(Vec::new(), UnixMillis(TRUE_TIME), BootInstant::default()), None);
    }
}
