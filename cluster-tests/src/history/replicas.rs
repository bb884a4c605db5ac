//! Reads of a device from a node's local replica.

use std::time::Duration;

/// One local read. Times are relative to the start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReplicaRead {
    /// The name of the queried node.
    pub by: String,
    pub device_id: String,
    /// When the request was sent.
    pub from: Duration,
    /// When the response arrived.
    pub to: Duration,
    /// The minimum index requested, or 0 for any.
    pub min_index: u64,
    /// The index that the response reported. Its data may reflect slightly later entries.
    pub index: u64,
    /// The epoch of the device's session in that replica, if any.
    pub epoch: Option<u64>,
}
