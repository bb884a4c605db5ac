//! Spaces out small batches while changes arrive continuously, as in a reconnect storm.
//!
//! A Raft entry costs every node far more CPU time than a change in it. With fast disks, a steady
//! flow of changes would produce hundreds of nearly empty entries per second, at the expense of calls.
//!
//! Waiting helps only if other changes arrive meanwhile. It therefore starts after several batches with
//! concurrent changes, and ends after several without.

use crate::{
    clock::BootInstant,
    limits::{BATCH_LINGER, BATCH_LINGER_CHANGES},
};

/// What a batch with concurrent changes adds to the score. Any other batch subtracts 1.
const CONCURRENT_SCORE: u32 = 4;
/// The score from which batches wait.
const WAITING_SCORE: u32 = 24;
const MAX_SCORE: u32 = 32;

/// Decides how long the next batch waits for more changes.
#[derive(Debug, Default)]
pub(super) struct Linger {
    last_batch: BootInstant,
    score: u32,
}

impl Linger {
    /// Records that a batch was taken from the queue.
    pub(super) fn batch_started(&mut self, now: BootInstant) {
        self.last_batch = now;
    }

    /// Records the end of a batch. `changes` counts its own changes and the queued ones.
    pub(super) fn batch_applied(&mut self, changes: usize) {
        self.score = match changes {
            0 | 1 => self.score.saturating_sub(1),
            _ => (self.score + CONCURRENT_SCORE).min(MAX_SCORE),
        };
    }

    /// Returns the earliest time for a batch of `queued` changes, if it has to wait at all.
    pub(super) fn until(&self, queued: usize) -> Option<BootInstant> {
        let waits = self.score >= WAITING_SCORE && (1..BATCH_LINGER_CHANGES).contains(&queued);
        waits.then(|| self.last_batch + BATCH_LINGER)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use crate::{
        batcher::core::{Batcher, Effect},
        clock::BootInstant,
        commands::{ChangeKind, Command, SessionChange},
        model::{
            event::BatchOutcome,
            ids::{DeviceKey, Epoch, Incarnation, LogIndex, NodeId},
        },
    };

    /// Submits `arrivals(millisecond)` changes for a second, with commits that take a millisecond.
    /// Like the worker, it polls only after an input or when a timer is due. Returns the time and size
    /// of each batch.
    fn batches(arrivals: impl Fn(u64) -> usize) -> Vec<(u64, usize)> {
        let mut batcher = Batcher::new(NodeId(1));
        let mut effects = Vec::new();
        let mut batches = Vec::new();
        let mut in_flight = None;
        batcher.registered(Incarnation(1), &mut effects);
        for at in 0..1_000 {
            let now = BootInstant::from_millis(at);
            if arrivals(at) == 0 && in_flight.is_none() && batcher.next_poll(now) != Some(Duration::ZERO) {
                continue;
            }
            for _ in 0..arrivals(at) {
                let change =
                    SessionChange { device: DeviceKey::new("", "d"), kind: ChangeKind::Close(Epoch(1)) };
                batcher.submit(change, None, now);
            }
            if let Some(outcome) = in_flight.take() {
                batcher.applied(&outcome, |_, _| Epoch(1), &mut effects);
            }
            batcher.poll(now, &mut effects);
            if let Some(Effect::Propose(command)) = effects.pop()
                && let Command::Batch(batch) = &*command
            {
                batches.push((at, batch.changes.len()));
                in_flight = Some(BatchOutcome {
                    node: batch.node,
                    incarnation: batch.incarnation,
                    number: batch.number,
                    index: LogIndex(at),
                    refused: Default::default(),
                });
            }
        }
        batches
    }

    #[test]
    fn steady_flow_shares_entries() {
        let batches = batches(|at| usize::from(at <= 50));
        assert_eq!(batches[5..], [(5, 1), (25, 20), (45, 20), (65, 5)]);
    }

    #[test]
    fn flow_that_only_sometimes_overlaps_shares_entries() {
        let batches = batches(|at| usize::from(matches!(at % 12, 0 | 1 | 6)));
        assert_eq!(batches.iter().filter(|(at, _)| *at >= 500).count(), 25);
    }

    #[test]
    fn waiting_ends_after_the_flow() {
        let batches = batches(|at| usize::from(at < 100 || at % 50 == 0 || at == 952));
        assert_eq!(batches.last(), Some(&(952, 1)));
    }

    #[test]
    fn single_changes_and_large_batches_do_not_wait() {
        assert_eq!(batches(|at| usize::from(at % 2 == 0)).len(), 500);
        assert_eq!(batches(|_| 32).len(), 1_000);
    }
}
