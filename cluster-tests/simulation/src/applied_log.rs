//! Records the Raft entries that the replicas apply, and checks that each entry produces the same
//! events on every replica and that epochs increase.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rollcall_cluster_tests::invariants::Violation;
use rollcall_registry::{
    ApplyObserver,
    model::{
        event::{CloseCause, Event},
        ids::{DeviceKey, Epoch, Incarnation, LogIndex, NodeId},
        invariants::EpochHistory,
    },
};

use crate::{network::Network, trace::Trace};

/// The entries that any replica has applied.
#[derive(Default)]
struct Applied {
    /// The events of each entry, as the first replica reported them.
    entries: BTreeMap<LogIndex, String>,
    opened: BTreeSet<(LogIndex, DeviceKey, Epoch)>,
    /// Sessions that were closed on request.
    closed: BTreeSet<(DeviceKey, Epoch)>,
    /// The start time of each incarnation, which lasts from a node's registration until it stops or
    /// its lease expires.
    begun: BTreeMap<(NodeId, Incarnation), Duration>,
    /// The end time of each incarnation that has ended.
    ended: BTreeMap<(NodeId, Incarnation), Duration>,
    /// Checks that epochs increase in log order.
    epochs: EpochHistory,
    next: Option<LogIndex>,
    violations: Vec<Violation>,
    snapshots: u64,
}

/// Observes all replicas. Clones share one log.
#[derive(Clone)]
pub(crate) struct AppliedLog {
    applied: Arc<Mutex<Applied>>,
    network: Network,
    trace: Trace,
}

/// Observes one replica.
struct ReplicaObserver {
    machine: usize,
    applied_log: AppliedLog,
}

impl AppliedLog {
    pub(crate) fn new(network: Network, trace: Trace) -> Self {
        Self { applied: Arc::default(), network, trace }
    }

    /// Returns an observer for the replica on `machine`.
    pub(crate) fn observer(&self, machine: usize) -> Arc<dyn ApplyObserver> {
        Arc::new(ReplicaObserver { machine, applied_log: self.clone() })
    }

    /// Returns the time at which `incarnation` ended, if it has.
    pub(crate) fn ended(&self, node: NodeId, incarnation: Incarnation) -> Option<Duration> {
        self.applied.lock().ended.get(&(node, incarnation)).copied()
    }

    /// Returns `true` if the entry at `index` opened the session of `device` with `epoch`.
    pub(crate) fn opened(&self, index: LogIndex, device: &DeviceKey, epoch: Epoch) -> bool {
        self.applied.lock().opened.contains(&(index, device.clone(), epoch))
    }

    /// Returns the sessions that were closed on request, on any replica.
    pub(crate) fn closed(&self) -> BTreeSet<(DeviceKey, Epoch)> {
        self.applied.lock().closed.clone()
    }

    /// Returns the highest index that any replica has applied.
    pub(crate) fn last(&self) -> LogIndex {
        self.applied.lock().entries.last_key_value().map_or(LogIndex(0), |(index, _)| *index)
    }

    /// Returns the intervals between a node's incarnations, during which it had no lease.
    pub(crate) fn between_incarnations(&self) -> Vec<(NodeId, Duration, Duration)> {
        let applied = self.applied.lock();
        let until = |node: NodeId, incarnation: Incarnation| {
            let mut later = applied.begun.range((node, incarnation)..=(node, Incarnation(u64::MAX)));
            later.find(|((_, next), _)| *next > incarnation).map_or(Duration::MAX, |(_, begun)| *begun)
        };
        let ended = applied.ended.iter();
        ended.map(|((node, incarnation), from)| (*node, *from, until(*node, *incarnation))).collect()
    }

    pub(crate) fn incarnations_ended(&self) -> u64 {
        self.applied.lock().ended.len() as u64
    }

    pub(crate) fn snapshots(&self) -> u64 {
        self.applied.lock().snapshots
    }

    pub(crate) fn take_violations(&self) -> Vec<Violation> {
        std::mem::take(&mut self.applied.lock().violations)
    }
}

impl ApplyObserver for ReplicaObserver {
    fn applied(&self, index: LogIndex, events: &[Event]) {
        let (machine, now) = (self.machine, self.applied_log.network.now());
        let summary = format!("{events:?}");
        let mut applied = self.applied_log.applied.lock();
        if applied.is_of_a_snapshot(index, events, &summary) {
            return;
        }
        let first = applied.entries.entry(index).or_insert_with(|| summary.clone());
        if *first != summary {
            let what = format!("entry {index} produced {summary} on machine {machine}, but earlier {first}");
            applied.violations.push(Violation::of("applied_prefix_equal", what));
        }
        applied.observe(index, events, now);
        self.applied_log.trace.record(now, format_args!("{machine} applies {index}: {summary}"));
    }

    fn snapshot_installed(&self, index: LogIndex) {
        self.applied_log.applied.lock().snapshots += 1;
        self.applied_log.trace.record(
            self.applied_log.network.now(),
            format_args!("{} installs the snapshot at index {index}", self.machine),
        );
    }
}

impl Applied {
    /// Returns `true` if `events` come from installing a snapshot, which replays each node's last
    /// batch under the snapshot's index.
    fn is_of_a_snapshot(&self, index: LogIndex, events: &[Event], summary: &str) -> bool {
        let mut batches = events.iter().map(|event| match event {
            Event::BatchApplied(batch) => Some(batch.index),
            _ => None,
        });
        let all = !events.is_empty() && batches.clone().all(|batch| batch.is_some());
        let others = batches.any(|batch| batch != Some(index));
        all && (others || self.entries.get(&index).is_some_and(|first| first != summary))
    }

    fn observe(&mut self, index: LogIndex, events: &[Event], now: Duration) {
        for event in events {
            match event {
                Event::Opened { device, session, .. } => {
                    self.opened.insert((index, device.clone(), session.epoch));
                }
                Event::Closed { device, session, cause: CloseCause::Asked, .. } => {
                    self.closed.insert((device.clone(), session.epoch));
                }
                Event::NodeUp { node, incarnation } => {
                    self.begun.entry((*node, *incarnation)).or_insert(now);
                }
                Event::NodeDown { node, incarnation, .. } => {
                    self.ended.entry((*node, *incarnation)).or_insert(now);
                }
                _ => {}
            }
        }
        // Check each entry once, in log order. The first replica to apply an entry has already
        // applied all earlier ones.
        if self.next.is_none_or(|next| next == index) {
            self.next = Some(LogIndex(index.0 + 1));
            if let Err(violation) = self.epochs.observe(events) {
                self.violations
                    .push(Violation::of("epochs_rise_in_the_log", format!("entry {index}: {violation}")));
            }
        }
    }
}
