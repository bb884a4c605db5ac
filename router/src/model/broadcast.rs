//! Transport-independent types for broadcasts and their results.

use std::{fmt::Debug, sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_registry::model::ids::LogIndex;
use tokio::{sync::mpsc, time::Instant};

use super::{
    call::Reply,
    device_set::DeviceSet,
    headers::Headers,
    outcome::{Failure, Outcome, Reason},
};

/// A request to make the same call to every matching device.
#[derive(Debug, Clone)]
pub struct Broadcast {
    /// Empty means the `default` namespace.
    pub namespace: CompactString,
    /// The group to call. If empty, devices are selected by `labels` alone.
    pub group: CompactString,
    pub action: CompactString,
    /// Passed to each device unchanged.
    pub payload: Bytes,
    /// Content type and metadata, passed to each device unchanged.
    pub headers: Headers,
    /// The verified identity of the caller, which each device receives.
    pub caller: CompactString,
    /// A device must have all of these labels.
    pub labels: Vec<(CompactString, CompactString)>,
    /// If set, other devices are not targets, and appear in no result or count.
    pub among: Option<Arc<DeviceSet>>,
    /// The request ID for every device's call. Never empty.
    pub request_id: CompactString,
    /// Whether a device may execute the call more than once under its request ID.
    pub idempotent: bool,
    /// Timeout for each device's call, measured from when that call starts.
    pub device_timeout: Duration,
    /// Maximum number of calls started per second, or `None` for as many as the nodes can serve.
    pub rate_per_second: Option<u32>,
    /// Maximum number of concurrent calls, or `None` for a window that grows with the replies.
    pub in_flight: Option<u32>,
    /// The registry index that this node must have applied before it lists the devices.
    pub min_index: LogIndex,
    /// When the request arrived at this node.
    pub arrived: Instant,
    /// Deadline for the broadcast as a whole.
    pub deadline: Instant,
    /// An optional filter that can exclude individual devices.
    pub gate: Option<Arc<dyn DeviceGate>>,
}

/// Excludes individual devices from a broadcast. The returned failure becomes the device's result.
pub trait DeviceGate: Debug + Send + Sync {
    /// Checked before each attempt to call the device.
    fn refuses(&self, device_id: &str) -> Option<Failure>;

    /// Checked periodically while the device's call is in flight. A failure cancels the call.
    fn cancels(&self, device_id: &str) -> Option<Failure>;
}

/// A broadcast in progress.
#[derive(Debug)]
pub struct RunningBroadcast {
    /// Number of target devices.
    pub targets: u32,
    pub offline: Offline,
    /// The registry index at which the targets were listed.
    pub index: LogIndex,
    /// Yields one result per device, in any order, followed by the summary. A slow reader pauses
    /// the broadcast, and dropping the receiver cancels it.
    pub events: mpsc::Receiver<BroadcastEvent>,
}

/// The matching devices that a broadcast does not call, because they have no session.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Offline {
    pub count: u64,
    /// Up to [`Self::NAMED`] of them.
    pub device_ids: Vec<CompactString>,
}

impl Offline {
    /// The number of IDs that are reported. They must fit into one message.
    pub const NAMED: usize = 1_000;

    pub(crate) fn add(&mut self, device_id: &str) {
        self.count += 1;
        if self.device_ids.len() < Self::NAMED {
            self.device_ids.push(device_id.into());
        }
    }
}

/// An item in the output stream of a broadcast.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BroadcastEvent {
    /// The result of one device's call.
    Result { device_id: CompactString, result: Result<Reply, Failure> },
    /// The totals. Always the last event.
    Summary(Summary),
}

/// The totals of a completed broadcast. `answered` and the counts in `failed` add up to `targets`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Summary {
    /// Number of target devices.
    pub targets: u64,
    /// Number of devices that replied.
    pub answered: u64,
    /// Number of failed calls by outcome, in the order of [`Outcome::ALL`].
    pub failed: [u64; Outcome::ALL.len()],
    /// Number of failed calls by reason.
    pub reasons: Vec<(Reason, u64)>,
    /// Time from the arrival of the request to the end of the broadcast.
    pub total: Duration,
}
