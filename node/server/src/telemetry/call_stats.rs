//! Per-group call metrics, and the access log of failed and slow calls.
//!
//! Callers choose group names, so both the number of metric series and the log rate are bounded.
//! Groups without devices have a separate, smaller allowance, so that calls to nonexistent groups
//! cannot use up the series of real groups.

use std::{
    sync::{Arc, PoisonError, RwLock},
    time::Duration,
};

use hashbrown::HashMap;
use metrics::{Counter, Histogram, counter, histogram};
use rollcall_router::{Failure, Fault};

use super::{
    log_rate::LogRate,
    metric_names::{GROUP_CALL_SECONDS, GROUP_CALLS, GROUP_PAYLOAD_BYTES},
};
use crate::limits::{GROUPS_OF_NOBODY_SHOWN, GROUPS_SHOWN};

/// The label value for groups beyond the cardinality limit.
const OTHER: &str = "_other";

/// A completed call.
#[derive(Debug, Clone, Copy)]
pub struct EndedCall<'a> {
    /// Empty if the request named no group or was refused before it was decoded.
    pub group: &'a str,
    pub action: &'a str,
    pub request_id: &'a str,
    /// The length of the request payload.
    pub request_bytes: usize,
    /// The length of the reply payload, after any compression by the device.
    pub reply_bytes: usize,
    /// The time from arrival to completion, as measured on this node.
    pub elapsed: Duration,
    pub device_id: Option<&'a str>,
    /// `None` if the call succeeded.
    pub failure: Option<&'a Failure>,
}

/// The configuration of the access log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessLog {
    /// The rate limit of the log. 0 disables it.
    pub lines_per_second: u32,
    /// Successful calls are logged if they take at least this long.
    pub slow: Duration,
}

/// Records completed calls in metrics and the access log. Cheap to clone.
#[derive(Clone)]
pub struct CallStats {
    inner: Arc<Inner>,
}

struct Inner {
    log: AccessLog,
    lines: LogRate,
    groups: RwLock<Groups>,
    other: Group,
}

/// The groups that have dedicated counters.
#[derive(Default)]
struct Groups {
    by_name: HashMap<String, Arc<Group>>,
    /// The number of entries whose group had no devices when it was first called.
    without_devices: usize,
}

impl CallStats {
    /// Creates the counters. The metrics recorder must already be installed.
    pub fn new(log: AccessLog) -> Self {
        let lines = LogRate::new(log.lines_per_second);
        let (groups, other) = (RwLock::default(), Group::new(OTHER));
        Self { inner: Arc::new(Inner { log, lines, groups, other }) }
    }

    /// Records a routed call. `exists` returns whether the group has any devices, and is only
    /// called for groups without dedicated counters.
    pub fn ended(&self, call: &EndedCall<'_>, exists: impl FnOnce() -> bool) {
        self.count(call, exists);
        if call.failure.is_some() || call.elapsed >= self.inner.log.slow {
            self.log(call);
        }
    }

    /// Logs a call that was refused before routing. It is not counted by group, because the group's
    /// name has not been validated.
    pub fn refused(&self, call: &EndedCall<'_>) {
        self.log(call);
    }

    fn count(&self, call: &EndedCall<'_>, exists: impl FnOnce() -> bool) {
        if let Some(known) =
            self.inner.groups.read().unwrap_or_else(PoisonError::into_inner).by_name.get(call.group)
        {
            return known.count(call);
        }
        self.add(call.group, exists()).as_deref().unwrap_or(&self.inner.other).count(call);
    }

    /// Creates dedicated counters for `group`. Returns `None` if the limit has been reached.
    fn add(&self, group: &str, exists: bool) -> Option<Arc<Group>> {
        let mut groups = self.inner.groups.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(added) = groups.by_name.get(group) {
            return Some(Arc::clone(added));
        }
        let with_devices = groups.by_name.len() - groups.without_devices;
        let has_room = if exists {
            with_devices < GROUPS_SHOWN
        } else {
            groups.without_devices < GROUPS_OF_NOBODY_SHOWN
        };
        if !has_room {
            return None;
        }
        groups.without_devices += usize::from(!exists);
        let added = Arc::new(Group::new(group));
        groups.by_name.insert(group.to_owned(), Arc::clone(&added));
        Some(added)
    }

    fn log(&self, call: &EndedCall<'_>) {
        let Some(not_logged) = self.inner.lines.next() else { return };
        let EndedCall { group, action, request_id, elapsed, device_id, failure, .. } = *call;
        // A `u128` would appear as a string in JSON logs.
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        let device = device_id.unwrap_or_default();
        match failure {
            Some(failure) => tracing::info!(
                target: "rollcall_access",
                group, action, device, request_id, elapsed_ms, not_logged,
                reason = failure.reason.as_str(),
                outcome = failure.outcome.as_str(),
                fault = failure.reason.fault().as_str(),
                node = failure.node.as_deref().unwrap_or_default(),
                why = %failure.message,
                "a call failed"
            ),
            None => tracing::info!(
                target: "rollcall_access",
                group, action, device, request_id, elapsed_ms, not_logged, "a call was slow"
            ),
        }
    }
}

/// One group's metrics.
struct Group {
    answered: Counter,
    failed: [Counter; 3],
    request_bytes: Counter,
    reply_bytes: Counter,
    seconds: Histogram,
}

impl Group {
    fn new(group: &str) -> Self {
        let counter =
            |fault: &'static str| counter!(GROUP_CALLS, "group" => group.to_owned(), "fault" => fault);
        let failed = [Fault::Caller, Fault::Device, Fault::Cluster].map(|fault| counter(fault.as_str()));
        let [request_bytes, reply_bytes] = ["request", "reply"].map(
            |direction| counter!(GROUP_PAYLOAD_BYTES, "group" => group.to_owned(), "direction" => direction),
        );
        let seconds = histogram!(GROUP_CALL_SECONDS, "group" => group.to_owned());
        Self { answered: counter(""), failed, request_bytes, reply_bytes, seconds }
    }

    fn count(&self, call: &EndedCall<'_>) {
        self.request_bytes.increment(call.request_bytes as u64);
        self.reply_bytes.increment(call.reply_bytes as u64);
        self.seconds.record(call.elapsed.as_secs_f64());
        match call.failure.map(|failure| failure.reason.fault()) {
            None => self.answered.increment(1),
            Some(fault) => self.failed[fault as usize].increment(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    fn answered(group: &str) -> EndedCall<'_> {
        let (action, request_id, elapsed) = ("echo", "r1", Duration::from_millis(3));
        EndedCall {
            group,
            action,
            request_id,
            request_bytes: 5,
            reply_bytes: 7,
            elapsed,
            device_id: None,
            failure: None,
        }
    }

    #[test]
    fn excess_groups_share_counter_and_unknown_groups_displace_none() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let page = metrics::with_local_recorder(&recorder, || {
            let stats = CallStats::new(AccessLog { lines_per_second: 0, slow: Duration::MAX });
            for number in 0..GROUPS_OF_NOBODY_SHOWN + 7 {
                stats.count(&answered(&format!("unknown-{number}")), || false);
            }
            for number in 0..GROUPS_SHOWN + 5 {
                stats.count(&answered(&format!("group-{number}")), || true);
            }
            recorder.handle().render()
        });
        let others = format!("{GROUP_CALLS}{{group=\"{OTHER}\",fault=\"\"}} 12");
        assert!(page.contains(&others), "{page}");
        let answered = page.lines().filter(|line| line.contains("fault=\"\""));
        assert_eq!(answered.count(), GROUPS_SHOWN + GROUPS_OF_NOBODY_SHOWN + 1);
    }
}
