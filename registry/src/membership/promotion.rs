//! Chooses the next learner to promote to voter. Runs on the leader, one promotion at a time, and
//! performs no I/O.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    clock::BootInstant,
    limits::{PROMOTE_LAG_ENTRIES, PROMOTE_STABLE},
    model::ids::{Incarnation, NodeId},
};

/// The leader's view of a learner.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Learner {
    pub id: NodeId,
    /// The current or most recent incarnation.
    pub incarnation: Incarnation,
    /// The highest log index known to be replicated to the learner.
    pub matched: Option<u64>,
    /// Whether the learner may be promoted: it is up, responds to the leader, is not configured to
    /// remain a learner, and has not been demoted by an operator.
    pub eligible: bool,
    /// The number of voters in the learner's failure domain. See
    /// [`voters_in_domain`](super::zones::voters_in_domain).
    pub voters_in_domain: usize,
}

impl Learner {
    /// Returns whether the learner is close enough to `last_log` to be promoted.
    pub fn caught_up(&self, last_log: u64) -> bool {
        caught_up(self.matched, last_log)
    }
}

/// Returns whether `matched` is within [`PROMOTE_LAG_ENTRIES`] of `last_log`.
pub(crate) fn caught_up(matched: Option<u64>, last_log: u64) -> bool {
    matched.is_some_and(|at| at + PROMOTE_LAG_ENTRIES >= last_log)
}

/// Tracks how long each learner has been ready for promotion. The timer restarts when the learner
/// goes down or falls behind.
#[derive(Debug, Default)]
pub struct PromotionTracker {
    ready_since: BTreeMap<NodeId, BootInstant>,
    /// When each incarnation was first observed. An incarnation cannot resume after it has ended,
    /// so one that is up now has been up since that time, even if this node did not observe it
    /// continuously.
    seen_since: BTreeMap<(NodeId, Incarnation), BootInstant>,
}

impl PromotionTracker {
    /// Returns the learner to promote, if there are fewer `voters` than `wanted`.
    ///
    /// Among the learners that have been ready for [`PROMOTE_STABLE`], prefers the zone with the
    /// fewest voters, then the longest log. Must be called several times within that period.
    pub fn next(
        &mut self,
        now: BootInstant,
        voters: usize,
        wanted: usize,
        learners: &[Learner],
        last_log: u64,
    ) -> Option<NodeId> {
        track_first_seen(
            &mut self.seen_since,
            learners.iter().map(|it| (it.id, it.incarnation)).collect(),
            now,
        );
        let is_ready = |learner: &&Learner| learner.eligible && learner.caught_up(last_log);
        let ready: Vec<&Learner> = learners.iter().filter(is_ready).collect();
        track_first_seen(&mut self.ready_since, ready.iter().map(|learner| learner.id).collect(), now);
        if voters >= wanted {
            return None;
        }
        ready
            .into_iter()
            .filter(|learner| self.is_stable(learner.id, now))
            .max_by_key(|learner| (Reverse(learner.voters_in_domain), learner.matched, Reverse(learner.id)))
            .map(|learner| learner.id)
    }

    /// Returns the learners that are ready for promotion and have been up for at least `up_for`, as
    /// of the last call to [`Self::next`].
    pub fn stable(&self, now: BootInstant, up_for: Duration) -> impl Iterator<Item = NodeId> {
        let up_long_enough = self.seen_since.iter().filter(move |(_, since)| now.since(**since) >= up_for);
        up_long_enough.map(|((id, _), _)| *id).filter(move |id| self.is_stable(*id, now))
    }

    fn is_stable(&self, learner: NodeId, now: BootInstant) -> bool {
        self.ready_since.get(&learner).is_some_and(|since| now.since(*since) >= PROMOTE_STABLE)
    }

    /// Resets the readiness timers. Called when this node is not the leader or has no quorum.
    pub fn clear(&mut self) {
        self.ready_since.clear();
    }
}

/// Keeps only the keys in `current`, and records `now` for those that are new.
fn track_first_seen<T: Ord>(since: &mut BTreeMap<T, BootInstant>, current: BTreeSet<T>, now: BootInstant) {
    since.retain(|it, _| current.contains(it));
    for it in current {
        since.entry(it).or_insert(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WANTED: usize = 3;

    fn learner(id: u64, matched: u64) -> Learner {
        Learner {
            id: NodeId(id),
            incarnation: Incarnation(1),
            matched: Some(matched),
            eligible: true,
            voters_in_domain: 0,
        }
    }

    /// Returns the learner that is promoted once `learners` have been ready for long enough.
    fn promoted(voters: usize, learners: &[Learner]) -> Option<NodeId> {
        let mut promotions = PromotionTracker::default();
        let begun = BootInstant::from_millis(1_000);
        assert_eq!(
            promotions.next(begun, voters, WANTED, learners, 1_000),
            None,
            "learner should not be promoted immediately"
        );
        promotions.next(begun + PROMOTE_STABLE, voters, WANTED, learners, 1_000)
    }

    #[test]
    fn caught_up_learner_fills_voter_vacancy() {
        assert_eq!(promoted(2, &[learner(4, 990), learner(5, 995)]), Some(NodeId(5)));
    }

    #[test]
    fn promotion_prefers_zone_with_fewest_voters() {
        let beside = |voters_in_domain, learner| Learner { voters_in_domain, ..learner };
        let learners = [beside(1, learner(4, 1_000)), beside(0, learner(5, 990)), beside(0, learner(6, 995))];
        assert_eq!(promoted(2, &learners), Some(NodeId(6)));
        assert_eq!(
            promoted(2, &[learners[0], beside(0, learner(7, 10))]),
            Some(NodeId(4)),
            "lagging learner 7 should be skipped"
        );
    }

    #[test]
    fn learner_stability_is_tracked_without_voter_vacancy() {
        let mut promotions = PromotionTracker::default();
        let begun = BootInstant::from_millis(1_000);
        let stable =
            |promotions: &PromotionTracker, now| promotions.stable(now, Duration::ZERO).collect::<Vec<_>>();
        promotions.next(begun, WANTED, WANTED, &[learner(4, 1_000), learner(5, 1_000)], 1_000);
        assert_eq!(stable(&promotions, begun), []);
        promotions.next(begun + PROMOTE_STABLE, WANTED, WANTED, &[learner(4, 1_000), learner(5, 10)], 1_000);
        assert_eq!(stable(&promotions, begun + PROMOTE_STABLE), [NodeId(4)]);
    }

    #[test]
    fn learner_uptime_survives_brief_lag_but_resets_on_restart() {
        let (mut promotions, begun) = (PromotionTracker::default(), BootInstant::from_millis(1_000));
        let unreachable_learner = Learner { eligible: false, ..learner(4, 10) };
        let back = Learner { incarnation: Incarnation(2), ..learner(5, 1_000) };
        let half = begun + 5 * PROMOTE_STABLE;
        promotions.next(begun, WANTED, WANTED, &[learner(4, 1_000), learner(5, 1_000)], 1_000);
        promotions.next(half, WANTED, WANTED, &[unreachable_learner, back], 1_000);
        promotions.clear();
        promotions.next(half, WANTED, WANTED, &[learner(4, 1_000), back], 1_000);
        let end = half + 5 * PROMOTE_STABLE;
        assert_eq!(promotions.stable(end, 10 * PROMOTE_STABLE).collect::<Vec<_>>(), [NodeId(4)]);
        assert_eq!(promotions.stable(end, PROMOTE_STABLE).count(), 2);
    }

    #[test]
    fn lagging_learner_is_not_promoted() {
        let silent = Learner { matched: None, ..learner(5, 0) };
        assert_eq!(promoted(2, &[learner(4, 10), silent]), None);
    }

    #[test]
    fn ineligible_learner_is_not_promoted() {
        assert_eq!(promoted(2, &[Learner { eligible: false, ..learner(4, 1_000) }]), None);
    }

    #[test]
    fn no_learner_is_promoted_with_enough_voters() {
        assert_eq!(promoted(WANTED, &[learner(4, 1_000)]), None);
    }

    #[test]
    fn promotion_timer_resets_when_learner_falls_behind() {
        let mut promotions = PromotionTracker::default();
        let begun = BootInstant::from_millis(1_000);
        let half = begun + PROMOTE_STABLE / 2;
        promotions.next(begun, 2, WANTED, &[learner(4, 1_000)], 1_000);
        promotions.next(half, 2, WANTED, &[learner(4, 10)], 1_000);
        promotions.next(half, 2, WANTED, &[learner(4, 1_000)], 1_000);
        assert_eq!(promotions.next(begun + PROMOTE_STABLE, 2, WANTED, &[learner(4, 1_000)], 1_000), None);
        assert_eq!(
            promotions.next(half + PROMOTE_STABLE, 2, WANTED, &[learner(4, 1_000)], 1_000),
            Some(NodeId(4))
        );
    }
}
