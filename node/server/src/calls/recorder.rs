//! Adds the calls that do not end in [`CallService::invoke`](super::CallService::invoke) to the call
//! statistics and the access log file: denied and abandoned calls, broadcasts and device commands.

use std::net::IpAddr;

use compact_str::CompactString;
use rollcall_registry::RegistryView;
use rollcall_router::{CallKind, CallMetadata, Failure, Outcome, Reason, Reply};

use super::CallNames;
use crate::telemetry::{CallStats, Caller, EndedCall};

/// Records calls in the call statistics and the access log file. Cheap to clone.
#[derive(Clone)]
pub struct CallRecorder {
    pub(super) stats: CallStats,
    view: RegistryView,
}

impl CallRecorder {
    pub fn new(stats: CallStats, view: RegistryView) -> Self {
        Self { stats, view }
    }

    pub(super) fn has_group(&self, call: &CallMetadata) -> bool {
        self.view.has_group(&call.namespace, &call.group)
    }

    /// Records the `result` of a call to `device_id`, which is empty if unknown.
    pub(crate) fn record(
        &self,
        call: &CallMetadata,
        caller: Caller<'_>,
        device_id: &str,
        result: Result<&Reply, &Failure>,
    ) {
        let ended = EndedCall { device_id, ..EndedCall::new(call, caller, result) };
        self.stats.remember(&ended, || self.has_group(call));
    }

    /// Records a call that admission control refused.
    pub(crate) fn denied(&self, names: &CallNames, caller: Caller<'_>, failure: &Failure) {
        let call = names.metadata(tokio::time::Instant::now());
        self.stats.denied(&EndedCall {
            device_id: &names.device_id,
            ..EndedCall::new(&call, caller, Err(failure))
        });
    }

    /// Records a call whose caller stopped waiting for it.
    pub(super) fn abandoned(&self, call: &CallMetadata, caller: Caller<'_>, device_id: &str) {
        if call.kind == CallKind::StreamRequest {
            return;
        }
        let message = "the caller cancelled the call or disconnected";
        let failure = Failure::new(Reason::Cancelled, Outcome::Unknown, message).on_device(device_id);
        self.record(call, caller, device_id, Err(&failure));
    }
}

/// A unary call in flight, which is recorded as abandoned if it is dropped before it has ended.
pub(super) struct PendingCall<'a, 'c> {
    pub(super) recorder: &'a CallRecorder,
    pub(super) caller: Caller<'c>,
    pub(super) call: CallMetadata,
    /// The device that the call names, or an empty string.
    pub(super) device_id: CompactString,
    pub(super) has_ended: bool,
}

impl Drop for PendingCall<'_, '_> {
    fn drop(&mut self) {
        if !self.has_ended {
            self.recorder.abandoned(&self.call, self.caller, &self.device_id);
        }
    }
}

/// Records the result of each device's call of a broadcast.
pub(super) struct BroadcastRecorder {
    pub(super) recorder: CallRecorder,
    pub(super) call: CallMetadata,
    pub(super) caller: String,
    pub(super) address: Option<IpAddr>,
}

impl BroadcastRecorder {
    pub(super) fn record(&mut self, device_id: &str, result: &Result<Reply, Failure>) {
        // Each device's call is timed from its own start, which is known only for replies.
        let total = result.as_ref().ok().and_then(|reply| reply.timings.total).unwrap_or_default();
        self.call.arrived = tokio::time::Instant::now() - total;
        let caller = Caller { name: &self.caller, address: self.address };
        self.recorder.record(&self.call, caller, device_id, result.as_ref());
    }
}
