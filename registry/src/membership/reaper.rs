//! Selects learners that have been down long enough to be removed. Runs on the leader and performs
//! no I/O.

use std::{collections::BTreeMap, time::Duration};

use crate::{clock::BootInstant, model::ids::NodeId};

/// Tracks how long each learner has been down, on the leader's clock. The timers restart when
/// leadership changes.
#[derive(Debug, Default)]
pub struct LearnerReaper {
    down_since: BTreeMap<NodeId, BootInstant>,
}

impl LearnerReaper {
    /// Returns a learner that has been in `down` on every call for at least `ttl`. A `ttl` of zero
    /// disables removal.
    pub fn next(&mut self, now: BootInstant, down: &[NodeId], ttl: Duration) -> Option<NodeId> {
        self.down_since.retain(|id, _| down.contains(id));
        for id in down {
            self.down_since.entry(*id).or_insert(now);
        }
        let gone = |since: &BootInstant| !ttl.is_zero() && now.since(*since) >= ttl;
        self.down_since.iter().find(|(_, since)| gone(since)).map(|(id, _)| *id)
    }

    /// Resets the timers. Called when this node is no longer the leader.
    pub fn clear(&mut self) {
        self.down_since.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(600);

    fn at(seconds: u64) -> BootInstant {
        BootInstant::from_millis(seconds * 1000)
    }

    #[test]
    fn down_learner_is_removed_after_ttl() {
        let (mut reaper, down) = (LearnerReaper::default(), [NodeId(4)]);
        assert_eq!(reaper.next(at(0), &down, TTL), None);
        assert_eq!(reaper.next(at(599), &down, TTL), None);
        assert_eq!(reaper.next(at(600), &down, TTL), Some(NodeId(4)));
    }

    #[test]
    fn timer_resets_on_learner_return_or_leader_change() {
        let (mut reaper, down) = (LearnerReaper::default(), [NodeId(4)]);
        reaper.next(at(0), &down, TTL);
        reaper.next(at(300), &[], TTL);
        assert_eq!(reaper.next(at(700), &down, TTL), None);
        reaper.clear();
        assert_eq!(reaper.next(at(1_400), &down, TTL), None);
        assert_eq!(reaper.next(at(2_000), &down, TTL), Some(NodeId(4)));
        assert_eq!(reaper.next(at(9_000), &down, Duration::ZERO), None, "zero TTL should disable removal");
    }
}
