//! Events emitted by the state machine for local observers and watchers.

use std::sync::Arc;

use compact_str::CompactString;

use super::{
    device_command::{DeviceCommand, rollout::Rollout},
    feature_level::FeatureLevel,
    ids::{DeviceKey, Epoch, Incarnation, InstanceId, LogIndex, NodeId, UnixMillis},
    profile::Profile,
    refusal::ChangeRefusal,
};

/// A change in the registry. Events are delivered in log order.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A device has a new session.
    Opened {
        device: DeviceKey,
        session: SessionRef,
        profile: Arc<Profile>,
        /// The previous session, even if its holder is down.
        replaced: Option<SessionRef>,
        /// The new session's remote address, if a different agent process still had a valid session
        /// with the same device id.
        duplicate_from: Option<CompactString>,
    },
    /// A session ended.
    Closed {
        device: DeviceKey,
        session: SessionRef,
        /// The profile that the device had during the session.
        profile: Arc<Profile>,
        cause: CloseCause,
    },
    /// The profile of a connected device was changed, by the device or by an administrator.
    Updated {
        device: DeviceKey,
        session: SessionRef,
        /// The new profile.
        profile: Arc<Profile>,
    },
    /// An administrator created a device's record.
    Created {
        device: DeviceKey,
        /// Contains only the assigned groups and labels, because the device has never attached.
        profile: Arc<Profile>,
    },
    /// The profile of a device without a valid session changed. Connected devices produce
    /// [`Self::Updated`] instead.
    Changed {
        device: DeviceKey,
        /// The new profile.
        profile: Arc<Profile>,
    },
    /// A device's record was deleted or expired. Preceded by [`Self::Closed`] if it had a session.
    Removed {
        device: DeviceKey,
        /// The device's last profile.
        profile: Arc<Profile>,
    },
    /// A node began a new incarnation. Preceded by [`Self::NodeDown`] if the previous one was still
    /// up.
    NodeUp { node: NodeId, incarnation: Incarnation },
    /// A node's incarnation ended, along with its sessions.
    NodeDown {
        node: NodeId,
        incarnation: Incarnation,
        /// The number of sessions that ended. Watchers receive a [`Self::Closed`] for each.
        sessions: u64,
        /// The end time, according to the proposer's clock.
        at: UnixMillis,
        /// Whether the node shut down gracefully.
        stopped: bool,
    },
    /// A node was admitted to the cluster.
    NodeAdmitted { node: NodeId },
    /// A node was removed permanently.
    NodeRemoved { node: NodeId },
    /// The cluster's feature level was raised.
    LevelRaised { level: FeatureLevel },
    /// A batch was applied.
    BatchApplied(BatchOutcome),
    /// Device commands were created or changed. Contains their new state.
    DeviceCommands(Vec<Arc<DeviceCommand>>),
    /// A rollout has started or stopped delivering, or has a free slot again.
    Rollout(Arc<Rollout>),
}

impl Event {
    /// Returns the device that the event concerns, if it concerns exactly one.
    pub fn device(&self) -> Option<&DeviceKey> {
        match self {
            Self::Opened { device, .. }
            | Self::Closed { device, .. }
            | Self::Updated { device, .. }
            | Self::Created { device, .. }
            | Self::Changed { device, .. }
            | Self::Removed { device, .. } => Some(device),
            Self::NodeUp { .. }
            | Self::NodeDown { .. }
            | Self::NodeAdmitted { .. }
            | Self::NodeRemoved { .. }
            | Self::LevelRaised { .. }
            | Self::BatchApplied(_)
            | Self::DeviceCommands(_)
            | Self::Rollout(_) => None,
        }
    }
}

/// The reason why a session ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseCause {
    /// The holder or an operator closed it.
    Asked,
    /// An administrator disabled the device.
    Disabled,
    /// An administrator deleted the device's record.
    Deleted,
    /// The holder went down. Only watchers see this cause; observers receive a single
    /// [`Event::NodeDown`] for all sessions.
    NodeLost,
}

/// Identifies a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionRef {
    /// The holder.
    pub node: NodeId,
    /// The holder's incarnation.
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    /// The agent process.
    pub instance: InstanceId,
}

/// The result of applying a batch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BatchOutcome {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub number: super::ids::BatchNumber,
    /// The index of the entry that applied the batch. Together with a change's position, it
    /// determines the epoch of an opened session (see [`Epoch::new`]).
    pub index: LogIndex,
    /// The rejected changes, sorted by position. All other changes took effect.
    pub refused: Vec<(u32, ChangeRefusal)>,
}
