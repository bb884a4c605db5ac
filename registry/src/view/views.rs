//! The values returned by the read API. They are small and hold no locks.

use std::sync::Arc;

use compact_str::CompactString;

use crate::model::{
    event::SessionRef,
    feature_level::FeatureLevel,
    ids::{
        AttachNumber, BootCounter, DeviceKey, Epoch, Incarnation, InstanceId, NodeId, StorageId, UnixMillis,
    },
    node::{Addresses, LogFloor, Promotion},
    profile::Profile,
    record::RecordOwner,
    session_end::LastEnd,
};

/// A node's record in the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeView {
    pub id: NodeId,
    /// The node's name, which is stable across restarts.
    pub name: CompactString,
    /// The id of the node's data directory.
    pub storage: StorageId,
    pub addresses: Addresses,
    /// The Rollcall version, or empty if the node has never been up.
    pub version: CompactString,
    /// The current or most recent incarnation, or 0 if the node has never been up.
    pub incarnation: Incarnation,
    /// The boot counter of the latest registration.
    pub boot: BootCounter,
    /// Whether the incarnation is live, and hence whether its sessions are valid.
    pub up: bool,
    /// Whether the node is about to stop and accepts no new devices or calls.
    pub draining: bool,
    /// The minimum log position that the node's disk must have, as recorded by the leader whenever
    /// an incarnation ended.
    pub min_log_position: Option<LogFloor>,
    pub promotion: Promotion,
    /// The newest feature level that the node last reported as supported.
    pub feature_level: FeatureLevel,
}

/// A device's record and session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceView {
    pub key: DeviceKey,
    /// The effective profile: the announced one with the assignment applied.
    pub profile: Arc<Profile>,
    /// Whether the device may be called.
    pub enabled: bool,
    /// The valid session, if any.
    pub session: Option<SessionView>,
    /// For a device-owned record, includes when the device lost its last valid session.
    pub owner: RecordOwner,
    /// The most recent end of a session, even if the device has reconnected since.
    pub last_end: Option<LastEnd>,
    /// The epoch of the latest session, open or closed, or 0 if there has been none.
    pub last_epoch: Epoch,
    /// Whether an administrator has acknowledged that the device is offline.
    pub is_dismissed: bool,
    /// When an offline device lost its last session, if that is known.
    pub away_since: Option<UnixMillis>,
}

impl DeviceView {
    /// Returns the end of the latest session, which explains why the device is offline.
    pub fn offline_after(&self) -> Option<LastEnd> {
        self.last_end.filter(|end| self.session.is_none() && end.epoch == self.last_epoch)
    }
}

/// A valid session, meaning one whose holder is up.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionView {
    /// The holder.
    pub node: NodeId,
    /// The holder's incarnation.
    pub incarnation: Incarnation,
    pub epoch: Epoch,
    /// The agent process.
    pub instance: InstanceId,
    /// Orders the attaches of one agent process.
    pub attach_number: AttachNumber,
}

impl SessionView {
    /// Returns the fields that identify the session.
    pub fn reference(&self) -> SessionRef {
        let Self { node, incarnation, epoch, instance, .. } = *self;
        SessionRef { node, incarnation, epoch, instance }
    }
}

/// The route for a call to a specific device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// The device has a valid session, so the call goes to its holder.
    Held { session: SessionView, profile: Arc<Profile> },
    /// The device is not connected or does not exist.
    NotConnected,
    /// An administrator has disabled the device.
    Disabled { profile: Arc<Profile> },
}

/// The matching devices of a group that one node holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupHolder {
    pub node: NodeId,
    /// The number of devices, at least 1.
    pub devices: u32,
    /// The sum of the devices' capacities.
    pub capacity: u64,
}

/// A connected device of a group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Member {
    pub device: CompactString,
    pub session: SessionView,
    /// The maximum number of concurrent calls.
    pub capacity: u32,
}

/// The result of a group lookup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GroupMatch {
    /// At least one device matches.
    Found,
    /// No connected device of the group matches the labels.
    NoDevice,
    /// Some connected devices match the labels, but none offers the action.
    ActionUnknown,
}

/// Filters a device listing. A device must match every field that is set.
#[derive(Debug, Clone, Default)]
pub struct DeviceFilter<'a> {
    pub group: Option<&'a str>,
    pub labels: Vec<(&'a str, &'a str)>,
    /// The holder of the device's session.
    pub node: Option<NodeId>,
    pub connected_only: bool,
    pub disconnected_only: bool,
    /// A substring of the device id, compared ignoring ASCII case.
    pub id_contains: &'a str,
}

/// A summary of a group's devices.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupView {
    pub name: CompactString,
    /// The number of connected devices.
    pub connected: u64,
    /// The sum of the connected devices' capacities.
    pub capacity: u64,
    /// The number of devices, connected or not.
    pub devices: u64,
    /// The sorted actions that connected devices offer, at most
    /// [`GROUP_ACTIONS`](crate::limits::GROUP_ACTIONS).
    pub actions: Vec<CompactString>,
}

/// The size of the registry.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Counts {
    /// The number of device records.
    pub devices: u64,
    /// The number of valid sessions.
    pub sessions: u64,
}
