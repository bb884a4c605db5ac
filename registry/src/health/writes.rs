//! Tracks the log writes that are waiting for the disk, free of I/O.

use std::{collections::VecDeque, time::Duration};

use crate::{
    clock::BootInstant,
    limits::{ELECTION_HOLD_FACTOR, ELECTION_HOLD_MAX, MAX_SILENT_LEADER_TIMEOUT},
};

/// A vote's term and candidate.
pub(crate) type Ballot = (u64, u64);

/// The progress of this node's appends and votes, which complete in the order of submission.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    /// When each unfinished write was submitted. Bounded by the log's queue.
    pending: VecDeque<BootInstant>,
    last_took: Duration,
    /// The newest vote, which may not be durable yet. The node has granted no higher vote.
    vote: Option<Ballot>,
    is_saving_vote: bool,
    elections_held_until: BootInstant,
}

impl Writes {
    pub(crate) fn new(vote: Option<Ballot>) -> Self {
        Self { vote, ..Self::default() }
    }

    pub(crate) fn submitted(&mut self, now: BootInstant) {
        self.pending.push_back(now);
    }

    pub(crate) fn completed(&mut self, now: BootInstant) {
        if let Some(submitted) = self.pending.pop_front() {
            self.last_took = now.since(submitted);
        }
    }

    pub(crate) fn vote_submitted(&mut self, vote: Ballot, now: BootInstant) {
        self.vote = Some(vote);
        self.is_saving_vote = true;
        self.submitted(now);
    }

    pub(crate) fn vote_completed(&mut self, now: BootInstant) {
        self.completed(now);
        self.is_saving_vote = false;
        self.elections_held_until = now + (self.last_took * ELECTION_HOLD_FACTOR).min(ELECTION_HOLD_MAX);
    }

    /// Records that the election is over, because Raft has processed a leader's heartbeat.
    pub(crate) fn leader_established(&mut self) {
        self.elections_held_until = BootInstant::default();
    }

    /// Returns whether an election that this node has voted in may still be waiting for disks.
    ///
    /// An election takes several consecutive vote writes. If those outlast the election timeout,
    /// each new election would abort the previous one. The node therefore neither requests nor
    /// grants pre-votes for a time that is proportional to its own last vote write.
    pub(crate) fn is_election_in_progress(&self, now: BootInstant) -> bool {
        self.is_saving_vote || now < self.elections_held_until
    }

    /// Returns how long to wait for a silent leader: about as long as replacing it would take. No
    /// lease is renewed during an election, so waiting out a shorter stall fences fewer nodes.
    pub(crate) fn silent_leader_timeout(&self, now: BootInstant) -> Duration {
        (self.latency(now) * ELECTION_HOLD_FACTOR).min(MAX_SILENT_LEADER_TIMEOUT)
    }

    /// Returns whether a heartbeat from `leader` may be acknowledged ahead of unfinished writes.
    ///
    /// The acknowledgement only states that this node has not voted for a successor of `leader`.
    /// That does not depend on the disk, because a vote is recorded here before it is granted.
    pub(crate) fn may_acknowledge_early(&self, leader: Ballot) -> bool {
        !self.pending.is_empty() && self.vote == Some(leader)
    }

    /// Returns the age of the oldest unfinished write, or zero if there is none.
    pub(crate) fn pending_for(&self, now: BootInstant) -> Duration {
        self.pending.front().map_or(Duration::ZERO, |submitted| now.since(*submitted))
    }

    /// Returns the duration of the last write, or [`Self::pending_for`] if that is greater.
    pub(crate) fn latency(&self, now: BootInstant) -> Duration {
        self.last_took.max(self.pending_for(now))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> BootInstant {
        BootInstant::from_millis(millis)
    }

    #[test]
    fn heartbeat_is_not_acknowledged_early_once_a_newer_vote_is_submitted() {
        let mut writes = Writes::new(Some((3, 1)));
        assert!(!writes.may_acknowledge_early((3, 1)), "an idle disk does not explain a late response");
        writes.submitted(at(0));
        assert!(writes.may_acknowledge_early((3, 1)));
        writes.vote_submitted((4, 2), at(10));
        assert!(!writes.may_acknowledge_early((3, 1)));
        assert!(writes.may_acknowledge_early((4, 2)));
    }

    #[test]
    fn elections_are_held_in_proportion_to_the_vote_write() {
        let mut writes = Writes::new(None);
        writes.vote_submitted((1, 1), at(0));
        assert!(writes.is_election_in_progress(at(900)));
        writes.vote_completed(at(1_000));
        assert!(writes.is_election_in_progress(at(4_999)));
        assert!(!writes.is_election_in_progress(at(5_000)));

        writes.vote_submitted((2, 1), at(6_000));
        writes.vote_completed(at(6_005));
        assert!(!writes.is_election_in_progress(at(6_025)), "a fast disk should not delay failover");
    }
}
