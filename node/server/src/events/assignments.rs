//! Tracks which node must publish the disconnect events for the sessions of a failed or draining
//! node, so that another node can take over if the chosen publisher has also failed.
//!
//! The Raft log shows a failed node as up until its lease expires or it restarts, so it can be
//! chosen as a publisher. Every node therefore keeps the recent assignments. If a publisher goes
//! down soon after an assignment, other than by a graceful stop, its successor publishes the events
//! again.
//!
//! Timestamps come from the log, so a node that replays old entries after a restart does not
//! mistake old assignments for recent ones.

use std::collections::VecDeque;

use rollcall_registry::model::ids::{NodeId, UnixMillis};

/// How long a publisher must stay up for its assignment to be confirmed, which proves that the
/// publisher had not already failed when it was chosen. The value is several times the duration of
/// an election plus a lease.
const CONFIRMED_AFTER_MS: u64 = 20_000;
/// The maximum number of assignments. The oldest are evicted first.
const MAX_ASSIGNMENTS: usize = 16_384;

/// The recent assignments. A duty, of type `T`, describes events that a node must publish.
#[derive(Debug)]
pub(super) struct Assignments<T> {
    recent: VecDeque<Assignment<T>>,
}

#[derive(Debug)]
struct Assignment<T> {
    duty: T,
    /// `None` if no node was up.
    publisher: Option<NodeId>,
    at: UnixMillis,
}

impl<T> Assignment<T> {
    fn is_confirmed(&self, now: UnixMillis) -> bool {
        self.publisher.is_some() && now.0.saturating_sub(self.at.0) > CONFIRMED_AFTER_MS
    }
}

impl<T> Assignments<T> {
    pub(super) fn new() -> Self {
        Self { recent: VecDeque::new() }
    }

    /// Records that `duty` was assigned to `publisher` at the time `at`.
    pub(super) fn assign(&mut self, duty: T, publisher: Option<NodeId>, at: UnixMillis) {
        while self.recent.len() >= MAX_ASSIGNMENTS
            || self.recent.front().is_some_and(|oldest| oldest.is_confirmed(at))
        {
            self.recent.pop_front();
        }
        self.recent.push_back(Assignment { duty, publisher, at });
    }

    /// Removes the assignments of a node that went down at `at`. Returns the duties that it may not
    /// have fulfilled.
    pub(super) fn take_unconfirmed(&mut self, node: NodeId, at: UnixMillis) -> Vec<T> {
        let own = self.take(Some(node)).filter(|assignment| !assignment.is_confirmed(at));
        own.map(|assignment| assignment.duty).collect()
    }

    /// Removes and returns the duties that have no publisher, because no node was up at the time.
    pub(super) fn take_unassigned(&mut self) -> Vec<T> {
        self.take(None).map(|assignment| assignment.duty).collect()
    }

    fn take(&mut self, publisher: Option<NodeId>) -> impl Iterator<Item = Assignment<T>> + use<T> {
        let (taken, others): (VecDeque<_>, _) =
            self.recent.drain(..).partition(|it| it.publisher == publisher);
        self.recent = others;
        taken.into_iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_recent_assignments_of_dead_node_are_taken_over() {
        let mut assignments = Assignments::new();
        assignments.assign("old", Some(NodeId(1)), UnixMillis(0));
        assignments.assign("recent", Some(NodeId(1)), UnixMillis(5_000));
        assignments.assign("of another", Some(NodeId(2)), UnixMillis(5_000));
        let now = UnixMillis(CONFIRMED_AFTER_MS + 1);
        assert_eq!(assignments.take_unconfirmed(NodeId(1), now), ["recent"]);
        assert!(assignments.take_unconfirmed(NodeId(1), now).is_empty());
        assert_eq!(assignments.take_unconfirmed(NodeId(2), now), ["of another"]);
    }

    #[test]
    fn assignment_without_publisher_never_expires() {
        let mut assignments = Assignments::new();
        assignments.assign("first", None, UnixMillis(0));
        assignments.assign("second", None, UnixMillis(1_000 * CONFIRMED_AFTER_MS));
        assert_eq!(assignments.take_unassigned(), ["first", "second"]);
        assert!(assignments.take_unassigned().is_empty());
    }
}
