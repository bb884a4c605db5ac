//! Publishes the `rollcall.connected` and `rollcall.disconnected` events, once per cluster.
//!
//! The node that a device is attached to, called its holder, publishes both events. If the holder
//! is down or draining, the remaining node with the lowest ID publishes `rollcall.disconnected`. If
//! that node has also failed, the node with the next ID takes over; see `Assignments`.

use std::{
    sync::{Arc, Weak},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_proto::api::DisconnectReason;
use rollcall_registry::{
    ApplyObserver, Cursor, Registrar, Registry, RegistryView, WatchError,
    clock::unix_now,
    model::{
        event::{CloseCause, Event, SessionRef},
        ids::{DeviceKey, Incarnation, LogIndex, NodeId, UnixMillis},
        profile::Profile,
    },
    view::NodeView,
};
use rollcall_router::SESSION_LOG;
use tokio::{
    runtime::Handle,
    time::{Instant, sleep, sleep_until},
};

use super::{EventHub, Scope, assignments::Assignments, occurrence::Occurrence};
use crate::limits::{LOST_SESSIONS_BATCH_DELAY, LOST_SESSIONS_PER_BATCH};

/// How long a newly registered node waits before it publishes disconnect events for the sessions of
/// nodes that went down. This gives its webhooks time to start, and other nodes time to send their
/// subscription filters.
const STARTUP_DELAY: Duration = Duration::from_secs(2);

/// The topic of the event that is published when a device opens a new session.
pub const CONNECTED: &str = "rollcall.connected";
/// The topic of the event that is published when a session ends.
pub const DISCONNECTED: &str = "rollcall.disconnected";

/// Publishes presence events until it is dropped.
pub(crate) struct Presence {
    hub: EventHub,
    cluster: Registry,
    runtime: Handle,
    assignments: Mutex<Assignments<Ends>>,
    /// This process's latest incarnation, and when it began.
    registered: Mutex<Option<(Incarnation, Instant)>>,
}

/// Ended sessions whose disconnect events one node has to publish.
#[derive(Debug, Clone)]
enum Ends {
    /// All sessions of the node that `entry` marked as down.
    OfNode { entry: LogIndex, sessions: u64, reason: DisconnectReason },
    /// One session that its publisher did not close itself.
    One { device: DeviceKey, session: SessionRef, profile: Arc<Profile>, reason: DisconnectReason },
}

/// When disconnect events are published, relative to the Raft entry that caused them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Timing {
    Prompt,
    /// Several seconds after the entry. Devices that have reconnected by then are skipped, because
    /// `rollcall.disconnected` would follow their new `rollcall.connected`.
    Late,
}

/// The log observer of a [`Presence`]. The reference is weak to avoid a cycle through the registry.
struct Observer(Weak<Presence>);

impl Presence {
    /// Starts publishing presence events to `hub`. Must be called within a Tokio runtime.
    pub(crate) fn observe(hub: EventHub, cluster: &Registry) -> Arc<Self> {
        let presence = Arc::new(Self {
            hub,
            cluster: cluster.clone(),
            runtime: Handle::current(),
            assignments: Mutex::new(Assignments::new()),
            registered: Mutex::default(),
        });
        cluster.observe(Arc::new(Observer(Arc::downgrade(&presence))));
        presence
    }

    /// Returns whether this incarnation is up as of the entry being applied, that is, whether it
    /// has finished replaying old entries.
    fn is_up(&self) -> bool {
        let (view, incarnation) = (self.cluster.view(), self.cluster.incarnation());
        view.node(self.cluster.node()).is_some_and(|me| me.up && me.incarnation == incarnation)
    }

    /// Handles the end of a single session. If the session was closed by a batch of session
    /// changes, `proposer` is the node that proposed the batch.
    fn closed(
        &self,
        (device, session, profile): (&DeviceKey, &SessionRef, &Arc<Profile>),
        cause: CloseCause,
        proposer: Option<NodeId>,
    ) {
        let (view, holder) = (self.cluster.view(), session.node);
        let publisher =
            if view.is_draining(holder) { successor(&view.nodes(), holder) } else { Some(holder) };
        let reason = || {
            let known =
                view.device(device).and_then(|it| it.last_end).filter(|end| end.epoch == session.epoch);
            known.map_or_else(|| disconnect_reason(cause), |end| end.ending.reason.to_proto())
        };
        if publisher == Some(self.cluster.node()) {
            self.publish_event(DISCONNECTED, reason(), (device, session, profile));
        } else if publisher != proposer {
            let (device, profile) = (device.clone(), Arc::clone(profile));
            let end = Ends::One { device, session: *session, profile, reason: reason() };
            self.assignments.lock().assign(end, publisher, unix_now());
        }
    }

    fn publish_event(
        &self,
        topic: &str,
        disconnect_reason: DisconnectReason,
        (device, session, profile): (&DeviceKey, &SessionRef, &Arc<Profile>),
    ) {
        let holder = self.cluster.view().node(session.node);
        let event = Occurrence {
            device: device.clone(),
            epoch: session.epoch,
            profile: Arc::clone(profile),
            topic: topic.to_owned(),
            payload: Bytes::new(),
            content_type: String::new(),
            metadata: Default::default(),
            disconnect_reason,
        };
        self.hub.publish_of(event, holder.as_ref().map_or("", |holder| holder.name.as_str()));
    }

    /// Publishes the disconnect events of ended sessions in a background task. A stopping node
    /// waits for that task.
    fn publish(self: &Arc<Self>, all: Vec<Ends>, timing: Timing) {
        if all.is_empty() {
            return;
        }
        let (presence, publisher) = (Arc::clone(self), self.hub.publisher());
        let ready_at = self.registered.lock().map(|(_, since)| since + STARTUP_DELAY);
        let ready_at = ready_at.filter(|at| *at > Instant::now());
        let timing = if ready_at.is_some() { Timing::Late } else { timing };
        self.runtime.spawn(async move {
            if let Some(ready_at) = ready_at {
                sleep_until(ready_at).await;
            }
            for ends in all {
                match ends {
                    Ends::OfNode { entry, sessions, reason } => {
                        presence.publish_lost_sessions(entry, sessions, reason, timing).await;
                    }
                    Ends::One { device, session, profile, reason } => {
                        presence.publish_disconnect(reason, (&device, &session, &profile), timing);
                    }
                }
            }
            drop(publisher);
        });
    }

    fn publish_disconnect(
        &self,
        reason: DisconnectReason,
        (device, session, profile): (&DeviceKey, &SessionRef, &Arc<Profile>),
        timing: Timing,
    ) {
        let has_reconnected =
            || self.cluster.view().device(device).is_some_and(|known| known.session.is_some());
        if self.hub.wants_presence() && (timing == Timing::Prompt || !has_reconnected()) {
            self.publish_event(DISCONNECTED, reason, (device, session, profile));
        }
    }

    /// Publishes a disconnect event for each session that `entry` closed by marking its node as
    /// down. The events are paced, because a burst of them would overflow the buffers of many
    /// subscribers.
    async fn publish_lost_sessions(
        &self,
        entry: LogIndex,
        sessions: u64,
        reason: DisconnectReason,
        timing: Timing,
    ) {
        let Some(cluster) = self.cluster.view().cluster_id() else { return };
        let before = Cursor { cluster, index: LogIndex(entry.0.saturating_sub(1)), position: u32::MAX };
        let warn_unpublished = move |published: u64, error: WatchError| {
            let count = sessions - published;
            tracing::warn!(%error, count, "failed to publish the disconnect events of a lost node");
        };
        let mut changes = match self.cluster.watch(Some(before)) {
            Ok(changes) => changes,
            Err(error) => return warn_unpublished(0, error),
        };
        for published in 1..=sessions {
            let change = match changes.next().await {
                Ok(change) => change,
                Err(error) => return warn_unpublished(published - 1, error),
            };
            if change.cursor.index != entry {
                return;
            }
            if let Event::Closed { device, session, profile, .. } = &change.event {
                // A node that has failed cannot log the ends of its sessions.
                if reason == DisconnectReason::NodeLost {
                    let (namespace, epoch) = (device.namespace.as_str(), session.epoch.0);
                    let device = device.device.as_str();
                    tracing::info!(target: SESSION_LOG, namespace, device, epoch, reason = "NODE_LOST", "session ended");
                }
                self.publish_disconnect(reason, (device, session, profile), timing);
            }
            if published % LOST_SESSIONS_PER_BATCH == 0
                && (self.hub.wants_presence() || reason == DisconnectReason::NodeLost)
            {
                sleep(LOST_SESSIONS_BATCH_DELAY).await;
            }
        }
    }

    /// Assigns the disconnect events of a node that went down to its successor, along with any
    /// events that the node may not have published for other nodes. Also runs during log replay.
    fn node_down(self: &Arc<Self>, down: &Down, entry: LogIndex) {
        let Down { node, incarnation, sessions, at, stopped } = *down;
        let view = self.cluster.view();
        let was_draining = stopped || view.node(node).is_some_and(|node| node.draining);
        let reason = if was_draining { DisconnectReason::NodeStopped } else { DisconnectReason::NodeLost };
        let own = Vec::from_iter((sessions > 0).then_some(Ends::OfNode { entry, sessions, reason }));
        let publisher = successor(&view.nodes(), node);
        if !stopped && node == self.cluster.node() && self.is_up() {
            // This node's previous process may have crashed with unposted events, and without a witness.
            self.hub.report_gap(Scope::Node);
        }

        let mut assignments = self.assignments.lock();
        let mut inherited = assignments.take_unconfirmed(node, at);
        if stopped {
            // A node that stops gracefully finishes publishing first, so its successor inherits
            // nothing.
            inherited.clear();
        }
        if stopped && publisher.is_none() {
            // The last running node has no successor, so it publishes its own disconnect events to
            // its webhooks before it exits.
            if self.registered.lock().is_some_and(|(own, _)| own == incarnation) {
                self.publish(own, Timing::Prompt);
            }
            return;
        }
        for ends in own.iter().chain(&inherited) {
            assignments.assign(ends.clone(), publisher, at);
        }
        if publisher == Some(self.cluster.node()) && self.is_up() {
            self.publish(own, Timing::Prompt);
            self.publish(inherited, Timing::Late);
        }
    }

    /// Handles a node coming up. The first node to come up publishes the disconnect events of
    /// sessions that ended while no node was up.
    fn node_up(self: &Arc<Self>, node: NodeId) {
        let unassigned = self.assignments.lock().take_unassigned();
        if node == self.cluster.node() && self.is_up() {
            self.publish(unassigned, Timing::Late);
        }
    }

    /// Records this process's registration if the entry contains it. Must run before the entry's
    /// other events are handled, because the same entry ends the previous incarnation.
    fn note_registration(&self, events: &[Event]) {
        if let Some(Event::NodeUp { node, incarnation }) = events.last()
            && *node == self.cluster.node()
            && self.is_up()
        {
            *self.registered.lock() = Some((*incarnation, Instant::now()));
        }
    }
}

/// The fields of [`Event::NodeDown`].
struct Down {
    node: NodeId,
    incarnation: Incarnation,
    sessions: u64,
    at: UnixMillis,
    stopped: bool,
}

impl ApplyObserver for Observer {
    fn applied(&self, index: LogIndex, events: &[Event]) {
        let Some(presence) = self.0.upgrade() else { return };
        presence.note_registration(events);
        let should_publish = presence.hub.wants_presence() && presence.is_up();
        let proposer = events.iter().rev().find_map(|event| match event {
            Event::BatchApplied(batch) => Some(batch.node),
            _ => None,
        });
        for event in events {
            match event {
                Event::Opened { device, session, profile, .. } if should_publish => {
                    if session.node == presence.cluster.node() {
                        let reason = DisconnectReason::Unspecified;
                        presence.publish_event(CONNECTED, reason, (device, session, profile));
                    }
                }
                Event::Closed { device, session, profile, cause } if should_publish => {
                    presence.closed((device, session, profile), *cause, proposer);
                }
                &Event::NodeDown { node, incarnation, sessions, at, stopped } => {
                    presence.hub.nodes_changed();
                    presence.node_down(&Down { node, incarnation, sessions, at, stopped }, index);
                }
                Event::NodeUp { node, .. } => {
                    presence.hub.nodes_changed();
                    presence.node_up(*node);
                }
                Event::NodeAdmitted { .. } | Event::NodeRemoved { .. } => presence.hub.nodes_changed(),
                Event::Opened { .. }
                | Event::Closed { .. }
                | Event::Updated { .. }
                | Event::Created { .. }
                | Event::Changed { .. }
                | Event::Removed { .. }
                | Event::LevelRaised { .. }
                | Event::BatchApplied(_)
                | Event::DeviceCommands(_)
                | Event::Rollout(_) => {}
            }
        }
    }

    fn snapshot_installed(&self, _index: LogIndex) {
        if let Some(presence) = self.0.upgrade() {
            presence.hub.nodes_changed();
        }
    }
}

/// Returns the node that publishes events on behalf of the node `of`, which is down or draining.
///
/// This is the node with the lowest ID among the other nodes that are up, preferring those that are
/// not draining. If there is none, it is `of` itself, provided that it is up. All nodes compute the
/// same result at the same log entry.
fn successor(nodes: &[Arc<NodeView>], of: NodeId) -> Option<NodeId> {
    let up = || nodes.iter().filter(|node| node.up);
    let others = || up().filter(|node| node.id != of);
    let first = others().filter(|node| !node.draining).map(|node| node.id).min();
    first.or_else(|| others().map(|node| node.id).min()).or_else(|| up().map(|node| node.id).min())
}

/// Returns whether a node other than `node` is up and not draining.
pub(crate) fn another_node_serves(view: &RegistryView, node: NodeId) -> bool {
    view.nodes().iter().any(|other| other.id != node && other.up && !other.draining)
}

/// Maps the log's close cause to a disconnect reason.
pub(crate) fn disconnect_reason(cause: CloseCause) -> DisconnectReason {
    match cause {
        CloseCause::Asked => DisconnectReason::Closed,
        CloseCause::Disabled => DisconnectReason::Forbidden,
        CloseCause::Deleted => DisconnectReason::Deleted,
        CloseCause::NodeLost => DisconnectReason::NodeLost,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_registry::model::{
        feature_level::FeatureLevel,
        ids::{BootCounter, Incarnation, StorageId},
        node::{Addresses, Promotion},
    };

    use super::*;

    fn node(id: u64, up: bool, draining: bool) -> Arc<NodeView> {
        Arc::new(NodeView {
            id: NodeId(id),
            name: format!("n{id}").into(),
            storage: StorageId(id.into()),
            addresses: Addresses::default(),
            version: "0".into(),
            incarnation: Incarnation(1),
            boot: BootCounter(1),
            up,
            draining,
            min_log_position: None,
            promotion: Promotion::default(),
            feature_level: FeatureLevel::FIRST,
        })
    }

    #[test]
    fn successor_of_lost_node_prefers_other_staying_nodes() {
        let successor = |nodes: &[_], of| successor(nodes, NodeId(of)).map(|node| node.0);
        let nodes = [node(3, true, false), node(1, false, false), node(2, true, true), node(4, true, false)];
        assert_eq!(successor(&nodes, 1), Some(3));
        assert_eq!(
            successor(&nodes, 3),
            Some(4),
            "another node should be preferred even if the lost node is up again"
        );
        assert_eq!(successor(&nodes[1..3], 1), Some(2), "draining node should be chosen if no other is up");
        assert_eq!(successor(&nodes[..1], 3), Some(3), "sole node should be its own successor");
        assert_eq!(successor(&nodes[1..2], 1), None);
    }
}
