//! Events published by devices, and the interface through which the router hands them to the node.

use std::{
    collections::{BTreeMap, HashMap},
    fmt,
    sync::Arc,
};

use bytes::Bytes;
use rollcall_registry::model::{
    ids::{DeviceKey, Epoch},
    profile::Profile,
};

/// An event published by a local device.
#[derive(Debug, Clone)]
pub struct DeviceEvent {
    pub device: DeviceKey,
    /// Epoch of the session that published the event.
    pub epoch: Epoch,
    /// The device's effective profile, including anything assigned by an administrator.
    pub profile: Arc<Profile>,
    pub topic: String,
    pub payload: Bytes,
    pub content_type: String,
    pub metadata: HashMap<String, String>,
}

/// Counts of one device's events that this node dropped, so that subscribers can be notified of the
/// loss.
#[derive(Debug, Clone)]
pub struct DroppedEvents {
    pub device: DeviceKey,
    /// The device's groups and labels.
    pub profile: Arc<Profile>,
    /// Number of dropped events by topic.
    pub by_topic: BTreeMap<String, u64>,
    /// Number of dropped events whose topics did not fit into `by_topic`.
    pub other_topics: u64,
    /// Whether an unknown number of events may have been lost before they reached this node.
    pub has_gap: bool,
}

/// Receives the events of local devices.
pub trait EventSink: fmt::Debug + Send + Sync {
    /// Called for each event, in order within a session. Must not block.
    fn event(&self, event: DeviceEvent);

    /// Reports dropped events before the session's next event, or after about a second if none
    /// follows. Must not block.
    fn dropped(&self, events: DroppedEvents);
}
