//! Transport-independent types for calls and replies.

use std::{
    sync::{Arc, atomic::AtomicBool},
    time::Duration,
};

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_registry::model::ids::{Epoch, LogIndex};
use rollcall_session::stream;
use tokio::time::Instant;

use super::{
    attempts::FailedAttempts,
    call_filter::{CallSize, Measure},
    closed_groups::ClosedGroups,
    device_set::DeviceSet,
    group_query::GroupQuery,
    handler_start::HandlerStart,
    headers::Headers,
    outcome::Failure,
};

/// A request to run an action on one device.
#[derive(Debug, Clone)]
pub struct Call {
    /// Empty means the `default` namespace.
    pub namespace: CompactString,
    /// The group that the device must belong to. May be empty if `device_id` is set.
    pub group: CompactString,
    pub action: CompactString,
    /// The device to call, or `None` for any device of the group.
    pub device_id: Option<CompactString>,
    /// Limits the choice of a device if `device_id` is `None`. This node then picks the device
    /// itself, so the limit holds whichever version the device's holder runs.
    pub among: Option<Arc<DeviceSet>>,
    /// Excludes the devices that also belong to one of these groups. As with `among`, this node then
    /// picks the device.
    pub closed_groups: Option<Arc<ClosedGroups>>,
    /// Passed to the device unchanged.
    pub payload: Bytes,
    /// Content type and metadata, passed to the device unchanged.
    pub headers: Headers,
    /// The verified identity of the caller, which the device receives. Empty if there is none.
    pub caller: CompactString,
    /// The device must have all of these labels.
    pub labels: Vec<(CompactString, CompactString)>,
    /// Calls with the same key go to the same device of the group, as long as it is connected and
    /// has spare capacity.
    pub affinity_key: Option<String>,
    /// Identifies the call in logs and for deduplication. Never empty.
    pub request_id: CompactString,
    /// Whether the call may be executed more than once under its request ID.
    pub idempotent: bool,
    /// Whether the device may compress its reply.
    pub accept_gzip: bool,
    pub kind: CallKind,
    /// How long to wait for a matching device to connect, bounded by `deadline`. Zero disables
    /// waiting.
    pub connect_wait: Duration,
    /// The registry index that this node must have applied before it routes the call.
    pub min_index: LogIndex,
    /// When the call arrived at this node.
    pub arrived: Instant,
    pub deadline: Instant,
    /// If set, failed attempts are recorded here.
    pub failed_attempts: Option<Arc<FailedAttempts>>,
    /// If set, tracks the call's progress on the device. Works only if the device is connected to
    /// this node.
    pub handler_start: Option<Arc<HandlerStart>>,
    /// If present, this flag is set when the call is dropped or cancelled while its device has it.
    pub abandoned_at_device: Option<Arc<AtomicBool>>,
}

/// How a call relates to a [`stream`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallKind {
    /// An ordinary call, which may open a streamed reply.
    Plain,
    /// A call that asks for a tunnel. It is routed like an ordinary call, but only delivered to an
    /// agent that supports streams.
    OpensTunnel,
    /// A request about a stream that was opened with the call's action. It does not use the device's
    /// capacity. It is not counted as a call, because it waits for output and is routinely repeated.
    StreamRequest,
}

impl Call {
    /// Creates a call to any device of `group` in the default namespace, with an empty payload and
    /// a 30-second timeout.
    pub fn new(group: &str, action: &str, request_id: &str) -> Self {
        let arrived = Instant::now();
        Self {
            namespace: CompactString::const_new(rollcall_registry::model::ids::DEFAULT_NAMESPACE),
            group: group.into(),
            action: action.into(),
            device_id: None,
            among: None,
            closed_groups: None,
            payload: Bytes::new(),
            headers: Headers::default(),
            caller: CompactString::default(),
            labels: Vec::new(),
            affinity_key: None,
            request_id: request_id.into(),
            idempotent: false,
            accept_gzip: false,
            kind: CallKind::Plain,
            connect_wait: Duration::ZERO,
            min_index: LogIndex(0),
            arrived,
            deadline: arrived + Duration::from_secs(30),
            failed_attempts: None,
            handler_start: None,
            abandoned_at_device: None,
        }
    }
}

impl Call {
    /// Records a failed attempt if `failed_attempts` is set.
    pub(crate) fn attempt_failed(&self, began: Instant, failure: &Failure) {
        if let Some(attempts) = &self.failed_attempts {
            attempts.add(began, failure);
        }
    }

    /// Returns the action under which the device receives the call.
    pub(crate) fn device_action(&self) -> &CompactString {
        static STREAM_ACTION: CompactString = CompactString::const_new(stream::ACTION);
        if self.kind == CallKind::StreamRequest { &STREAM_ACTION } else { &self.action }
    }

    /// Returns the required labels as string slices.
    pub(crate) fn labels(&self) -> impl Iterator<Item = (&str, &str)> {
        self.labels.iter().map(|(key, value)| (key.as_str(), value.as_str()))
    }

    /// Returns the query for devices that match this call. `labels` must be collected from
    /// [`Self::labels`].
    pub(crate) fn query<'a>(&'a self, labels: &'a [(&'a str, &'a str)]) -> GroupQuery<'a> {
        GroupQuery {
            namespace: &self.namespace,
            group: &self.group,
            action: &self.action,
            labels,
            avoided: &[],
            call: self,
        }
    }
}

impl Measure for Call {
    fn size(&self) -> CallSize {
        CallSize::new(self.payload.len(), self.headers.content_type(), self.headers.metadata())
            .with_caller(&self.caller)
    }
}

/// A device's successful response to a call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reply {
    pub payload: Bytes,
    /// Content type and metadata, as returned by the handler.
    pub headers: Headers,
    /// The device that replied.
    pub device_id: CompactString,
    /// The epoch of the session that executed the call.
    pub epoch: Epoch,
    /// Name of the node to which the device is connected.
    pub node: CompactString,
    /// Number of attempts made, including the successful one.
    pub attempts: u32,
    /// The registry index at which the call was routed.
    pub index: LogIndex,
    pub timings: Timings,
}

/// A breakdown of a call's latency. Stages that did not occur are `None`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Timings {
    /// Time spent on the device's node waiting for device capacity.
    pub queue: Option<Duration>,
    /// Round trip between the caller's node and the device's node, excluding `queue`, `write` and
    /// `device`.
    pub forward: Option<Duration>,
    /// Time from the device having capacity until the transport took the frame.
    pub write: Option<Duration>,
    /// Time from the transport taking the frame until the reply arrived.
    pub device: Option<Duration>,
    /// Time from the call's arrival at the caller's node until its reply.
    pub total: Option<Duration>,
}
