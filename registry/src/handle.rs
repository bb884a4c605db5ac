//! The interface through which the router manages sessions, and its error types.

use std::{sync::Arc, time::Duration};

use thiserror::Error;

use crate::{
    commands::OpenSession,
    health::Standing,
    model::{
        event::Event,
        ids::{DeviceKey, Epoch, Incarnation, LogIndex, NodeId},
        profile::Profile,
        refusal::ChangeRefusal,
        session_end::Ending,
    },
    view::RegistryView,
};

/// A new session that has been committed and applied on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Opened {
    pub epoch: Epoch,
    /// The index of the entry that opened the session.
    pub index: LogIndex,
}

/// Error returned when a session change fails.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ChangeError {
    /// No leader accepted the change before the timeout. The change was not applied.
    #[error("the change was not applied: the cluster has no leader")]
    NoLeader {
        /// Suggested delay before retrying.
        retry_after: Duration,
    },
    /// The change was proposed but not applied before the timeout. It may still be applied, at most
    /// once.
    #[error("timed out waiting for the change to commit: it may still be applied")]
    Unknown {
        /// Suggested delay before retrying.
        retry_after: Duration,
    },
    /// The batcher's queue is full.
    #[error("too many pending registry changes")]
    QueueFull {
        /// Suggested delay before retrying.
        retry_after: Duration,
    },
    /// The state machine rejected the change.
    #[error(transparent)]
    Refused(#[from] ChangeRefusal),
    /// The change is too large for a log entry.
    #[error("the change is too large: {bytes} bytes, the limit is {limit}")]
    TooLarge { bytes: usize, limit: usize },
    #[error("the node has lost its lease and is registering again")]
    Lapsed,
    /// The node is shutting down.
    #[error("the node is stopping")]
    Stopping,
}

/// Error returned when a read cannot meet the requested consistency.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ReadError {
    /// No leader confirmed the read index.
    #[error("no leader has confirmed the read")]
    NoLeader,
    /// This node did not apply the required index before the timeout.
    #[error("this node is behind: it has applied index {applied}, but the read requires {wanted}")]
    Behind { applied: LogIndex, wanted: LogIndex },
}

/// Receives notifications as this node applies the log.
///
/// Methods are called in log order, after the state has changed. They run on the apply path and
/// must not block.
pub trait ApplyObserver: Send + Sync + 'static {
    /// Called after the entry at `index` has been applied.
    fn applied(&self, index: LogIndex, events: &[Event]);
    /// Called after a snapshot has replaced the state. Events up to `index` were skipped, so the
    /// observer must reconcile its own state with the registry.
    fn snapshot_installed(&self, index: LogIndex);
}

/// The registry operations that device sessions need.
///
/// Implemented by [`crate::Registry`]. The trait allows the router's tests to run against the state
/// machine without Raft.
pub trait Registrar: Send + Sync + 'static {
    /// Opens a session held by this node.
    ///
    /// # Errors
    /// See [`ChangeError`].
    ///
    /// # Cancel safety
    /// Dropping the future does not undo the change. Close the session when an [`ApplyObserver`]
    /// reports it.
    fn open(
        &self,
        device: DeviceKey,
        open: OpenSession,
    ) -> impl Future<Output = Result<Opened, ChangeError>> + Send;

    /// Replaces a session's profile.
    ///
    /// # Errors
    /// See [`ChangeError`].
    fn update(
        &self,
        device: DeviceKey,
        epoch: Epoch,
        profile: Arc<Profile>,
    ) -> impl Future<Output = Result<LogIndex, ChangeError>> + Send;

    /// Queues a close of the device's session, which takes effect only if the session has `epoch`.
    /// If the queue is full, the session remains until the node's incarnation ends.
    fn close(&self, device: DeviceKey, epoch: Epoch, ending: Ending);

    /// Returns read access to the local replica.
    fn view(&self) -> &RegistryView;

    /// Returns this node's id.
    fn node(&self) -> NodeId;

    /// Returns this node's incarnation, or 0 while it is not registered.
    fn incarnation(&self) -> Incarnation;

    /// Returns the round-trip time to the most distant reachable voter, or zero if it is unknown.
    fn voter_round_trip(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether this node holds a valid lease. Without one, it accepts no forwarded calls
    /// and no new devices.
    fn lease_held(&self) -> bool;

    /// Returns whether this node can serve its devices, compared with the other nodes. The default
    /// suits a registrar that has no information about them.
    fn standing(&self) -> Standing {
        if self.lease_held() { Standing::Serving } else { Standing::NoQuorum }
    }

    /// If the network between this node and `node` loses packets, returns the members that reach both
    /// without loss.
    fn relays_to(&self, _node: NodeId) -> Vec<NodeId> {
        Vec::new()
    }

    /// Reports that links have delivered `bytes` of large payloads to or from this node. The node does not
    /// blame its network for the delays that they cause.
    fn record_transfer(&self, _bytes: u64) {}

    /// Waits until this node has applied `index`.
    ///
    /// # Errors
    /// Returns [`ReadError::Behind`] if `timeout` elapses first.
    fn wait_applied(
        &self,
        index: LogIndex,
        timeout: Duration,
    ) -> impl Future<Output = Result<(), ReadError>> + Send;
}
