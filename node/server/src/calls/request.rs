//! Transport-independent call and broadcast requests, before validation.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;

use super::Headers;

/// A request to call one device. Empty strings mean that a field is unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CallRequest {
    /// The namespace of the group and device. Defaults to `default`.
    pub namespace: CompactString,
    /// The group that the device belongs to. Required.
    pub group: CompactString,
    /// The action to invoke. Required.
    pub action: CompactString,
    /// The device to call. If unset, any device of the group is chosen.
    pub device_id: CompactString,
    /// Passed to the device unchanged.
    pub payload: Bytes,
    /// Passed to the device unchanged.
    pub headers: Headers,
    /// Selects only devices that have all of these labels.
    pub labels: HashMap<String, String>,
    /// Calls with the same key go to the same device while it is connected and has capacity.
    pub affinity_key: String,
    /// The caller's ID for this call. If unset, the node generates one.
    pub request_id: CompactString,
    /// Whether the call may be executed more than once under its request ID.
    pub idempotent: bool,
    /// Whether the device may compress its reply.
    pub accept_gzip: bool,
    /// How long to wait for a device to connect. `None` fails immediately.
    pub connect_wait: Option<Duration>,
    /// The total time allowed. `None` uses the transport deadline, or else the default timeout.
    pub timeout: Option<Duration>,
    /// The minimum log index that the registry must have applied before the call is routed, for
    /// read-your-writes consistency.
    pub min_index: u64,
}

/// A request to send the same call to many devices. Empty strings mean that a field is unset.
#[derive(Debug, Clone, Default)]
pub struct BroadcastRequest {
    /// The namespace of the group and devices. Defaults to `default`.
    pub namespace: String,
    /// The group to call. If unset, devices are selected by `labels` alone.
    pub group: String,
    /// The action to invoke. Required.
    pub action: String,
    /// Passed to each device unchanged.
    pub payload: Bytes,
    /// Passed to each device unchanged.
    pub headers: Headers,
    /// Selects only devices that have all of these labels.
    pub labels: HashMap<String, String>,
    /// The request ID of each device's call. If unset, the node generates one.
    pub request_id: String,
    /// Whether each device's call may be executed more than once under its request ID.
    pub idempotent: bool,
    /// The time allowed for the whole broadcast. `None` uses the transport deadline, or else the
    /// maximum duration of a broadcast.
    pub timeout: Option<Duration>,
    /// The timeout of each device's call, from when it is sent. `None` uses the default timeout.
    pub device_timeout: Option<Duration>,
    /// The maximum number of calls sent per second. 0 selects the built-in maximum.
    pub rate_per_second: u32,
    /// The maximum number of concurrent calls. 0 selects the built-in maximum.
    pub in_flight: u32,
    /// The minimum registry index at which to select the devices.
    pub min_index: u64,
}
