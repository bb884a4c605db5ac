//! Spaces out small batches while changes arrive continuously, as in a reconnect storm.
//!
//! A Raft entry costs every node far more CPU time than a change in it. With fast disks, a steady
//! flow of changes would produce hundreds of nearly empty entries per second, at the expense of calls.
//!
//! Waiting helps only if changes keep arriving meanwhile, which they do not if a few submitters each wait
//! for their previous change. A score therefore rises with concurrent changes and with waits that
//! collected changes after their first milliseconds, and falls otherwise.

use crate::{
    clock::BootInstant,
    limits::{BATCH_LINGER, BATCH_LINGER_CHANGES, BATCH_LINGER_MAX},
};

/// What a batch with concurrent changes adds to the score. Any other batch subtracts 1.
const CONCURRENT_SCORE: u32 = 4;
/// What a useful wait adds to the score.
const USEFUL_SCORE: u32 = 16;
/// The score from which batches wait, and what a useless wait subtracts.
const WAITING_SCORE: u32 = 96;
/// Lets the waiting outlast two useless waits, which random arrivals can cause.
const MAX_SCORE: u32 = 3 * WAITING_SCORE;

/// Decides how long the next batch waits for more changes.
#[derive(Debug, Default)]
pub(super) struct Linger {
    last_batch: BootInstant,
    score: u32,
    /// During a wait, the length of the queue and when that last changed.
    last_arrival: Option<(usize, BootInstant)>,
}

impl Linger {
    /// Returns whether a batch of `queued` changes may start, and if so, records its start.
    pub(super) fn try_start(&mut self, queued: usize, now: BootInstant) -> bool {
        if self.until(queued).is_some_and(|until| now < until) {
            if self.last_arrival.is_none_or(|(length, _)| length != queued) {
                self.last_arrival = Some((queued, now));
            }
            return false;
        }
        if let Some((length, at)) = self.last_arrival.take() {
            let was_useful = queued > length || at >= self.last_batch + BATCH_LINGER / 2;
            self.score = match was_useful {
                true => (self.score + USEFUL_SCORE).min(MAX_SCORE),
                false => self.score.saturating_sub(WAITING_SCORE),
            };
        }
        self.last_batch = now;
        true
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
        let last_change = self.last_arrival.map_or(self.last_batch, |(_, at)| at);
        waits.then(|| (last_change + BATCH_LINGER).min(self.last_batch + BATCH_LINGER_MAX))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Linger;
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
                let change = SessionChange {
                    device: DeviceKey::new("", "d"),
                    kind: ChangeKind::Close(Epoch(1), Default::default()),
                };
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
        let batches = batches(|at| usize::from(at <= 100));
        assert_eq!(batches[23..], [(23, 1), (55, 32), (87, 32), (110, 13)]);
    }

    #[test]
    fn flow_that_only_sometimes_overlaps_shares_entries() {
        let batches = batches(|at| usize::from(matches!(at % 12, 0 | 1 | 6)));
        assert_eq!(batches.iter().filter(|(at, _)| *at >= 700).count(), 6);
    }

    #[test]
    fn small_pool_of_submitters_rarely_waits() {
        let mut linger = Linger::default();
        let mut batches = 0;
        // Two submitters send their next changes as soon as a commit of 2 ms has ended.
        for at in (0..1_000).step_by(2) {
            if linger.try_start(2, BootInstant::from_millis(at)) {
                linger.batch_applied(2);
                batches += 1;
            }
        }
        assert!(batches > 350, "only {batches} of 500 possible batches were proposed");
    }

    #[test]
    fn single_changes_and_large_batches_do_not_wait() {
        assert_eq!(batches(|at| usize::from(at % 2 == 0)).len(), 500);
        assert_eq!(batches(|_| 32).len(), 1_000);
    }
}
