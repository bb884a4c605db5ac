//! Observes the Raft log and broadcasts device command changes within this node.

use std::sync::{Arc, Weak};

use metrics::counter;
use rollcall_registry::{
    ApplyObserver, Registrar, Registry,
    model::{
        device_command::{DeviceCommand, DeviceCommandState, rollout::Rollout},
        event::Event,
        ids::{DeviceKey, LogIndex},
    },
};
use tokio::sync::broadcast;

use crate::{limits::RETAINED_COMMAND_CHANGES, telemetry::metric_names::DEVICE_COMMANDS_ENDED};

/// The effect of one Raft entry on device commands.
#[derive(Debug, Clone, Default)]
pub(crate) struct CommandChanges {
    /// The current state of the commands that were stored or changed.
    pub(crate) changed: Vec<Arc<DeviceCommand>>,
    /// The rollouts that have started or stopped delivering, or have a free slot again.
    pub(super) rollouts: Vec<Arc<Rollout>>,
    /// Devices with commands to deliver or stop that attached to this node or updated their profile here.
    pub(super) attached: Vec<DeviceKey>,
    /// A snapshot was installed, so any command may have changed.
    pub(crate) all: bool,
    /// A node went down, so the commands that it had in flight can be sent again.
    pub(super) node_lost: bool,
}

/// Broadcasts [`CommandChanges`] to subscribers.
pub(super) struct ChangeFeed {
    cluster: Registry,
    changes: broadcast::Sender<Arc<CommandChanges>>,
}

/// The log observer of a [`ChangeFeed`]. The reference is weak to avoid a cycle through the
/// registry.
struct Observer(Weak<ChangeFeed>);

impl ChangeFeed {
    pub(super) fn observe(cluster: &Registry) -> Arc<Self> {
        let changes = broadcast::Sender::new(RETAINED_COMMAND_CHANGES);
        let feed = Arc::new(Self { cluster: cluster.clone(), changes });
        cluster.observe(Arc::new(Observer(Arc::downgrade(&feed))));
        feed
    }

    /// Subscribes to future changes. A slow subscriber receives a `Lagged` error.
    pub(super) fn subscribe(&self) -> broadcast::Receiver<Arc<CommandChanges>> {
        self.changes.subscribe()
    }

    /// Returns whether `device` has commands to deliver or stop.
    fn has_commands(&self, device: &DeviceKey) -> bool {
        let is_due = |command: &DeviceCommand| !command.state.has_ended() || command.must_be_stopped();
        !self.cluster.view().device_commands_where(device, is_due).is_empty()
    }

    fn publish(&self, changes: CommandChanges) {
        // Sending fails only if there are no subscribers.
        let _ = self.changes.send(Arc::new(changes));
    }
}

impl ApplyObserver for Observer {
    fn applied(&self, _index: LogIndex, events: &[Event]) {
        let Some(feed) = self.0.upgrade() else { return };
        let me = feed.cluster.node();
        let mut changes = CommandChanges::default();
        let mut any_stored = None;
        for event in events {
            match event {
                Event::DeviceCommands(commands) => changes.changed.extend(commands.iter().cloned()),
                Event::Opened { device, session, .. } | Event::Updated { device, session, .. }
                    if session.node == me =>
                {
                    // Check the global count first: most devices have no commands, and thousands
                    // can attach concurrently.
                    let has_any = || feed.cluster.view().device_command_counts().bytes > 0;
                    if *any_stored.get_or_insert_with(has_any) && feed.has_commands(device) {
                        changes.attached.push(device.clone());
                    }
                }
                Event::Rollout(rollout) => changes.rollouts.push(Arc::clone(rollout)),
                Event::NodeDown { .. } => changes.node_lost = true,
                _ => {}
            }
        }
        changes.changed.iter().for_each(|command| count(command.state));
        if !changes.changed.is_empty()
            || !changes.attached.is_empty()
            || !changes.rollouts.is_empty()
            || changes.node_lost
        {
            feed.publish(changes);
        }
    }

    fn snapshot_installed(&self, _index: LogIndex) {
        if let Some(feed) = self.0.upgrade() {
            feed.publish(CommandChanges { all: true, ..CommandChanges::default() });
        }
    }
}

/// Increments the metric for `state` if it is a final state.
fn count(state: DeviceCommandState) {
    if let Some(name) = name_of_end(state) {
        counter!(DEVICE_COMMANDS_ENDED, "state" => name).increment(1);
    }
}

/// Returns the metric label of a final state, or `None` for any other state.
fn name_of_end(state: DeviceCommandState) -> Option<&'static str> {
    match state {
        DeviceCommandState::Queued | DeviceCommandState::Sent | DeviceCommandState::Running => None,
        DeviceCommandState::Succeeded => Some("succeeded"),
        DeviceCommandState::Failed | DeviceCommandState::Unanswered => Some("failed"),
        DeviceCommandState::Expired => Some("expired"),
        DeviceCommandState::Cancelled => Some("cancelled"),
    }
}
