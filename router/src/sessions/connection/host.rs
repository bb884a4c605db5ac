//! The interface from a connection to the rest of the node. It is a trait object, so connections
//! are not generic over the registrar.

use std::{convert::Infallible, sync::Arc, time::Duration};

use rollcall_proto::device::Welcome;
use rollcall_registry::model::{
    ids::{DeviceKey, Epoch, NodeId},
    profile::Profile,
    session_end::Ending,
};
use tokio::{sync::oneshot, time::Instant};

use super::{Connection, slot::PayloadKey};
use crate::{
    model::{
        call_token::CallToken,
        delivery::LateResult,
        device_event::{DeviceEvent, DroppedEvents},
    },
    sessions::{
        attach_request::AttachRequest,
        live_device::LiveSession,
        table::{Applied, SessionEvent},
    },
};

/// Work that a connection asks its host to do.
pub(crate) enum Request {
    /// Open or resume a session.
    Open {
        slot: u32,
        /// Identifies this attach among those of the connection.
        opening: u64,
        attach: AttachRequest,
    },
    /// Replace the profile of a session.
    Update {
        live: Arc<LiveSession>,
        /// Echoed to the agent.
        update_number: u64,
        profile: Arc<Profile>,
    },
    /// Pass a device event to the event sink.
    PassEvent(DeviceEvent),
    /// Report dropped events to the event sink.
    DroppedEvents(Box<DroppedEvents>),
    /// Route a late result to the call's origin.
    PassOn(Box<LateResult>),
    /// Ask the device's newest session which of these calls the device never received.
    Ask {
        /// The session that the calls were sent to.
        live: Arc<LiveSession>,
        tokens: Vec<CallToken>,
    },
    /// Call [`Connection::check_silence`] periodically, until it returns `false`.
    WatchForSilence,
    /// Call [`Connection::held_calls_due`] at this time.
    ReleaseHeldCalls(Instant),
    /// Call [`Connection::retry_busy`] for a slot at this time.
    RetryBusy(u32, Instant),
    /// Wait until memory can be reserved for a result, and pass the reservation to
    /// [`Connection::reserved`].
    ReserveMemory {
        key: PayloadKey,
        bytes: u64,
        /// Resolves when the result no longer needs the memory.
        cancelled: oneshot::Receiver<Infallible>,
    },
    /// Close a session that has ended in the registry.
    CloseInRegistry(DeviceKey, Epoch, Ending),
}

/// The services that the node provides to a connection.
pub(crate) trait Host: Send + Sync {
    /// Builds the fields of the `Welcome` frame that do not depend on the agent's `Hello`.
    fn welcome(&self) -> Welcome;
    /// Applies `event` to the session table. Called under the connection's lock.
    fn apply(&self, epoch: Epoch, event: SessionEvent) -> Applied;
    /// Carries out `request`. Must not block.
    fn request(&self, connection: &Arc<Connection>, request: Request);
    /// Returns `true` if the node holds its lease and may therefore serve all calls.
    fn has_lease(&self) -> bool;
    /// Returns `true` if a device that is sent away can attach somewhere, possibly here.
    fn has_destination(&self) -> bool;
    /// Returns `true` if a call from `origin` may be sent to a device that has been silent for
    /// `silence`.
    fn serves(&self, origin: NodeId, silence: Duration) -> bool;
    /// Unregisters a connection whose transport has closed.
    fn forget(&self, connection: &Arc<Connection>);
}
