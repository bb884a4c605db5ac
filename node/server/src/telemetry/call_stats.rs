//! Records each completed call: in the per-group metrics, the statistics of the last hour, the
//! access log file and, if it failed or was slow, the node's log.
//!
//! Callers choose group names, so both the number of metric series and the log rate are bounded.
//! Groups without devices have a separate, smaller allowance, so that calls to nonexistent groups
//! cannot use up the series of real groups.

use std::{
    sync::{Arc, PoisonError, RwLock},
    time::{Duration, SystemTime},
};

use compact_str::CompactString;
use hashbrown::HashMap;
use metrics::{Counter, Histogram, counter, histogram};
use parking_lot::Mutex;
use rollcall_router::Fault;
use rollcall_transport::LogRate;
use tokio::time::Instant;

use super::{
    AccessLogFile, EndedCall,
    call_table::CallTable,
    metric_names::{GROUP_CALL_SECONDS, GROUP_CALLS, GROUP_PAYLOAD_BYTES},
    recent_failures::{RecentFailure, RecentFailures},
};
use crate::{
    limits::{CALL_HISTORY, DENIED_CALL_LINES, EMPTY_GROUPS_SHOWN, GROUPS_SHOWN},
    minute_log::{MinuteLog, Minutes},
};

/// The label value for groups beyond the cardinality limit.
const OTHER: &str = "_other";

/// The configuration of the log of failed and slow calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AccessLog {
    /// The rate limit of the log. 0 disables it.
    pub lines_per_second: u32,
    /// Successful calls are logged if they take at least this long.
    pub slow: Duration,
}

/// Records completed calls. Cheap to clone.
#[derive(Clone)]
pub struct CallStats {
    inner: Arc<Inner>,
}

struct Inner {
    log: AccessLog,
    lines: LogRate,
    groups: RwLock<Groups>,
    other: Group,
    history: Mutex<MinuteLog<CallTable>>,
    failures: Mutex<RecentFailures>,
    file: Option<AccessLogFile>,
    /// Limits the lines for denied calls in `file`.
    denied_lines: LogRate,
}

/// The groups that have dedicated counters.
#[derive(Default)]
struct Groups {
    /// By namespace and group.
    by_name: HashMap<(CompactString, CompactString), Arc<Group>>,
    /// The number of entries whose group had no devices when it was first called.
    without_devices: usize,
}

impl CallStats {
    /// Creates the counters. The metrics recorder must already be installed.
    pub fn new(log: AccessLog, file: Option<AccessLogFile>) -> Self {
        let minutes = CALL_HISTORY.as_secs().div_ceil(60) as usize;
        let inner = Inner {
            log,
            lines: LogRate::new(log.lines_per_second),
            groups: RwLock::default(),
            other: Group::new(OTHER, OTHER),
            history: Mutex::new(MinuteLog::new(minutes, Instant::now(), SystemTime::now())),
            failures: Mutex::default(),
            file,
            denied_lines: LogRate::new(DENIED_CALL_LINES),
        };
        Self { inner: Arc::new(inner) }
    }

    /// Records a routed call. `exists` returns whether the call's group has any devices.
    pub fn ended(&self, ended: &EndedCall<'_>, exists: impl Fn() -> bool) {
        self.count(ended, &exists);
        self.remember(ended, exists);
        if ended.failure.is_some() || ended.elapsed >= self.inner.log.slow {
            self.log(ended);
        }
    }

    /// Records a call that was refused before routing. It is not counted in the metrics by group,
    /// because the group's name has not been validated.
    pub fn refused(&self, ended: &EndedCall<'_>, exists: impl Fn() -> bool) {
        self.remember(ended, exists);
        self.log(ended);
    }

    /// Records a call only in the statistics and the access log file. This applies to abandoned
    /// calls, and to the calls of broadcasts and device commands.
    pub fn remember(&self, ended: &EndedCall<'_>, exists: impl Fn() -> bool) {
        self.inner.history.lock().current(ended.ended_at()).count(ended, &exists);
        if let Some(failure) = ended.failure {
            let failure = Arc::new(RecentFailure::new(ended, failure));
            let group_exists = exists();
            self.inner.failures.lock().add(failure, group_exists);
        }
        if let Some(file) = &self.inner.file {
            file.write(ended);
        }
    }

    /// Records a call that admission control denied. Its sender needs no credentials, so it must
    /// displace neither the statistics nor the log lines of other calls.
    pub fn denied(&self, ended: &EndedCall<'_>) {
        self.inner.history.lock().current(ended.ended_at()).count_denied(ended);
        if let Some(failure) = ended.failure {
            let failure = Arc::new(RecentFailure::new(ended, failure));
            self.inner.failures.lock().add(failure, false);
        }
        if let Some(file) = &self.inner.file
            && self.inner.denied_lines.next().is_some()
        {
            file.write(ended);
        }
    }

    /// Returns a warning if the access log file has recently lost lines.
    pub(crate) fn access_log_warning(&self) -> Option<String> {
        self.inner.file.as_ref()?.warning()
    }

    /// Returns the statistics of the last `window`, rounded up to whole minutes.
    pub(crate) fn history(&self, window: Duration) -> Minutes<CallTable> {
        self.inner.history.lock().last(window, Instant::now())
    }

    /// Returns the most recent failures, in arbitrary order.
    pub(crate) fn recent_failures(&self) -> Vec<Arc<RecentFailure>> {
        self.inner.failures.lock().all()
    }

    fn count(&self, ended: &EndedCall<'_>, exists: impl FnOnce() -> bool) {
        let group = &(ended.call.namespace.clone(), ended.call.group.clone());
        if let Some(known) =
            self.inner.groups.read().unwrap_or_else(PoisonError::into_inner).by_name.get(group)
        {
            return known.count(ended);
        }
        self.add(group, exists()).as_deref().unwrap_or(&self.inner.other).count(ended);
    }

    /// Creates dedicated counters for `group`. Returns `None` if the limit has been reached.
    fn add(&self, group: &(CompactString, CompactString), exists: bool) -> Option<Arc<Group>> {
        let mut groups = self.inner.groups.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(added) = groups.by_name.get(group) {
            return Some(Arc::clone(added));
        }
        let with_devices = groups.by_name.len() - groups.without_devices;
        let has_capacity =
            if exists { with_devices < GROUPS_SHOWN } else { groups.without_devices < EMPTY_GROUPS_SHOWN };
        if !has_capacity {
            return None;
        }
        groups.without_devices += usize::from(!exists);
        let added = Arc::new(Group::new(&group.0, &group.1));
        groups.by_name.insert(group.clone(), Arc::clone(&added));
        Some(added)
    }

    fn log(&self, ended: &EndedCall<'_>) {
        let Some(not_logged) = self.inner.lines.next() else { return };
        let EndedCall { call, caller, elapsed, device_id: device, failure, .. } = *ended;
        let [namespace, group, action, request_id] =
            [&call.namespace, &call.group, &call.action, &call.request_id].map(|name| name.as_str());
        let caller = &*caller.label();
        // A `u128` would appear as a string in JSON logs.
        let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        match failure {
            Some(failure) => tracing::info!(
                target: "rollcall_access",
                group, action, device, request_id, caller, namespace, elapsed_ms, not_logged,
                reason = failure.reason.as_str(),
                outcome = failure.outcome.as_str(),
                fault = failure.reason.fault().as_str(),
                node = failure.node.as_deref().unwrap_or_default(),
                why = %failure.loggable_message(),
                "a call failed"
            ),
            None => tracing::info!(
                target: "rollcall_access",
                group, action, device, request_id, caller, namespace, elapsed_ms, not_logged, "a call was slow"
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
    fn new(namespace: &str, group: &str) -> Self {
        let labels = [("device_namespace", namespace.to_owned()), ("group", group.to_owned())];
        let with = |key, value: &str| [&labels[..], &[(key, value.to_owned())]].concat();
        let counter = |fault: &str| counter!(GROUP_CALLS, &with("fault", fault));
        let failed = [Fault::Caller, Fault::Device, Fault::Cluster].map(|fault| counter(fault.as_str()));
        let [request_bytes, reply_bytes] = ["request", "reply"]
            .map(|direction| counter!(GROUP_PAYLOAD_BYTES, &with("direction", direction)));
        let seconds = histogram!(GROUP_CALL_SECONDS, &labels);
        Self { answered: counter(""), failed, request_bytes, reply_bytes, seconds }
    }

    fn count(&self, ended: &EndedCall<'_>) {
        self.request_bytes.increment(ended.call.payload_bytes.into());
        self.reply_bytes.increment(ended.reply_bytes as u64);
        self.seconds.record(ended.elapsed.as_secs_f64());
        match ended.failure.map(|failure| failure.reason.fault()) {
            None => self.answered.increment(1),
            Some(fault) => self.failed[fault as usize].increment(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use rollcall_router::{Call, CallMetadata};

    use super::*;
    use crate::telemetry::Caller;

    fn count_reply(stats: &CallStats, group: &str, exists: bool) {
        let ended = EndedCall {
            call: &CallMetadata::of(&Call::new(group, "echo", "r1")),
            caller: Caller::default(),
            reply_bytes: 7,
            elapsed: Duration::from_millis(3),
            device_id: "",
            failure: None,
        };
        stats.count(&ended, || exists);
    }

    #[test]
    fn excess_groups_share_counter_and_unknown_groups_displace_none() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let page = metrics::with_local_recorder(&recorder, || {
            let stats = CallStats::new(AccessLog { lines_per_second: 0, slow: Duration::MAX }, None);
            for number in 0..EMPTY_GROUPS_SHOWN + 7 {
                count_reply(&stats, &format!("unknown-{number}"), false);
            }
            for number in 0..GROUPS_SHOWN + 5 {
                count_reply(&stats, &format!("group-{number}"), true);
            }
            recorder.handle().render()
        });
        let others = format!("{GROUP_CALLS}{{device_namespace=\"{OTHER}\",group=\"{OTHER}\",fault=\"\"}} 12");
        assert!(page.contains(&others), "{page}");
        let answered = page.lines().filter(|line| line.contains("fault=\"\""));
        assert_eq!(answered.count(), GROUPS_SHOWN + EMPTY_GROUPS_SHOWN + 1);
    }
}
