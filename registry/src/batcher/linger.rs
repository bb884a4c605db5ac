//! Spaces out small batches while changes arrive continuously, as in a reconnect storm.
//!
//! A Raft entry costs every node far more CPU time than a change in it. With fast disks, a steady
//! flow of changes would produce hundreds of nearly empty entries per second, at the expense of calls.

use crate::{
    clock::BootInstant,
    limits::{BATCH_LINGER, BATCH_LINGER_AFTER, BATCH_LINGER_GAP, BATCH_REGROUP_FROM},
};

/// Decides how long the next batch waits for more changes.
#[derive(Debug, Default)]
pub(super) struct Linger {
    last_batch: BootInstant,
    /// The number of consecutive batches that had several changes, or after which some were queued.
    streak: u32,
    /// The length of the queue, and when that last changed.
    queued: usize,
    last_arrival: BootInstant,
}

impl Linger {
    /// Records the current length of the queue.
    pub(super) fn observe(&mut self, queued: usize, now: BootInstant) {
        if queued != self.queued {
            self.queued = queued;
            self.last_arrival = now;
        }
    }

    /// Records that a batch was taken from the queue.
    pub(super) fn batch_started(&mut self, now: BootInstant) {
        self.last_batch = now;
        self.queued = 0;
    }

    /// Records the end of a batch. `changes` counts its own changes and the queued ones.
    pub(super) fn batch_applied(&mut self, changes: usize) {
        self.streak = if changes > 1 { self.streak.saturating_add(1) } else { 0 };
    }

    /// Returns the earliest time for the next batch, if it has to wait at all.
    pub(super) fn until(&self) -> Option<BootInstant> {
        let waits = self.streak >= BATCH_LINGER_AFTER && (1..BATCH_REGROUP_FROM).contains(&self.queued);
        waits.then(|| (self.last_batch + BATCH_LINGER).min(self.last_arrival + BATCH_LINGER_GAP))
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
    fn steady_flow_shares_entries_until_it_stops() {
        let batches = batches(|at| usize::from(at <= 50));
        assert_eq!(batches[7..], [(7, 1), (27, 20), (47, 20), (53, 3)]);
    }

    #[test]
    fn single_changes_and_large_batches_do_not_wait() {
        assert_eq!(batches(|at| usize::from(at % 2 == 0)).len(), 500);
        assert_eq!(batches(|_| 200).len(), 1_000);
    }
}
