//! Routes log events about this node (its registration, batches and removal) to the local lease,
//! batcher and registration task.

use std::sync::Arc;

use tokio::sync::Notify;

use crate::{
    batcher::{BatcherHandle, LogEvent},
    fatal::{FatalReason, FatalSender},
    handle::ApplyObserver,
    leases::node_lease::NodeLease,
    membership::level,
    model::{
        event::{BatchOutcome, Event},
        feature_level::FeatureLevel,
        ids::{BootCounter, Incarnation, LogIndex, NodeId},
    },
    raft::RemovalHandler,
    view::RegistryView,
};

/// The observer for events that concern this node.
pub(crate) struct LocalObserver {
    pub(crate) node: NodeId,
    /// This process's boot counter. Registrations from earlier boots are ignored during log replay.
    pub(crate) boot: BootCounter,
    pub(crate) view: RegistryView,
    pub(crate) lease: Arc<NodeLease>,
    pub(crate) batcher: BatcherHandle,
    /// Wakes the registration task when the node's registration changes.
    pub(crate) changed: Arc<Notify>,
    /// Invoked when this node is removed from the cluster.
    pub(crate) removal: RemovalHandler,
    /// The newest feature level that this node supports and is configured to use.
    pub(crate) max_feature_level: FeatureLevel,
    /// Stops the node if the cluster's level exceeds `max_feature_level`.
    pub(crate) fatal: FatalSender,
}

impl LocalObserver {
    fn registered(&self, incarnation: Incarnation) {
        self.lease.registered(incarnation);
        self.batcher.notify(LogEvent::Registered(incarnation));
        self.changed.notify_one();
    }

    fn lapsed(&self) {
        self.lease.lapsed();
        self.batcher.notify(LogEvent::Lapsed);
        self.changed.notify_one();
    }

    /// Forwards only batches of the current incarnation, of which at most one is in flight, so that
    /// replaying a long log cannot flood the batcher's queue.
    fn applied_batch(&self, outcome: &BatchOutcome) {
        if outcome.incarnation == self.lease.incarnation() {
            self.batcher.notify(LogEvent::Applied(outcome.clone()));
        }
    }

    /// Stops the node if it does not support the cluster's feature level.
    fn check_level(&self, cluster: FeatureLevel) {
        if let Some(reason) = level::refusal(cluster, self.max_feature_level) {
            self.fatal.stop(FatalReason::Refused(reason));
        }
    }

    /// Returns this process's incarnation according to the registry, if it is up.
    fn current(&self) -> Option<Incarnation> {
        let view = self.view.node(self.node)?;
        (view.up && view.boot == self.boot).then_some(view.incarnation)
    }
}

impl ApplyObserver for LocalObserver {
    fn applied(&self, _index: LogIndex, events: &[Event]) {
        for event in events {
            match event {
                Event::NodeUp { node, incarnation } if *node == self.node => {
                    if self.current() == Some(*incarnation) {
                        self.registered(*incarnation);
                    }
                }
                Event::NodeDown { node, incarnation, .. } if *node == self.node => {
                    if self.lease.incarnation() == *incarnation {
                        self.lapsed();
                    }
                }
                Event::NodeRemoved { node } if *node == self.node => self.removal.on_removed(),
                Event::BatchApplied(outcome) if outcome.node == self.node => self.applied_batch(outcome),
                Event::LevelRaised { level } => self.check_level(*level),
                Event::Opened { .. }
                | Event::Closed { .. }
                | Event::Updated { .. }
                | Event::Created { .. }
                | Event::Changed { .. }
                | Event::Removed { .. }
                | Event::NodeUp { .. }
                | Event::NodeDown { .. }
                | Event::NodeAdmitted { .. }
                | Event::NodeRemoved { .. }
                | Event::BatchApplied(_)
                | Event::DeviceCommands(_)
                | Event::Rollout(_) => {}
            }
        }
    }

    fn snapshot_installed(&self, _index: LogIndex) {
        if self.view.was_removed(self.node) {
            self.removal.on_removed();
        }
        self.check_level(self.view.feature_level());
        let held = self.lease.incarnation();
        match self.current() {
            Some(incarnation) if incarnation != held => self.registered(incarnation),
            Some(_) => {}
            None if held != Incarnation(0) => self.lapsed(),
            None => {}
        }
    }
}
