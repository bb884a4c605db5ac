//! Per-device diagnostics for operators: the most recent connections and failed calls.
//!
//! The log is bounded, local to this node, and held only in memory.

use std::{collections::VecDeque, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::text::tail;
use rollcall_registry::model::{
    ids::{DeviceKey, Epoch},
    session_end::EndReason,
};
use tokio::time::Instant;

use super::recent_map::RecentMap;
use crate::{limits, model::outcome::Failure};

/// A connection of a device that has ended. Its session may have continued on another connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastConnection {
    /// When the device attached on the connection.
    pub since: Instant,
    pub until: Instant,
    pub reason: EndReason,
    pub epoch: Epoch,
    pub remote_addr: CompactString,
}

/// A failed call to a device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedCall {
    /// When the call ended.
    pub at: Instant,
    /// The group specified by the caller.
    pub group: CompactString,
    pub action: CompactString,
    pub request_id: CompactString,
    pub took: Duration,
    pub failure: Failure,
}

#[derive(Debug)]
pub(crate) struct DeviceLog {
    /// Each device's connections are ordered from newest to oldest.
    connections: Mutex<RecentMap<DeviceKey, VecDeque<PastConnection>>>,
    /// Each device's calls are ordered from oldest to newest.
    failed_calls: Mutex<RecentMap<DeviceKey, VecDeque<FailedCall>>>,
}

impl Default for DeviceLog {
    fn default() -> Self {
        Self {
            connections: Mutex::new(RecentMap::new(limits::ENDED_SESSIONS)),
            failed_calls: Mutex::new(RecentMap::new(limits::FAILING_DEVICES)),
        }
    }
}

impl DeviceLog {
    /// Records the end of a connection to this node.
    pub(crate) fn connection_ended(&self, device: &DeviceKey, connection: PastConnection) {
        let mut devices = self.connections.lock();
        let connections = devices.write(device.clone());
        connections.truncate(limits::PAST_CONNECTIONS - 1);
        // Most devices have only one entry, so do not allocate ahead.
        connections.reserve_exact(1);
        connections.push_front(connection);
    }

    /// Returns the most recent connections of `device` to this node, newest first.
    pub(crate) fn connections(&self, device: &DeviceKey) -> Vec<PastConnection> {
        self.connections.lock().get(device).into_iter().flatten().cloned().collect()
    }

    /// Returns each device's latest connection to this node, if it has ended within `period`.
    pub(crate) fn latest_connections(&self, period: Duration) -> Vec<(DeviceKey, PastConnection)> {
        let now = Instant::now();
        let devices = self.connections.lock();
        let latest = devices.iter().filter_map(|(device, connections)| Some((device, connections.front()?)));
        let recent = latest.filter(|(_, past)| now.saturating_duration_since(past.until) <= period);
        recent.map(|(device, past)| (device.clone(), past.clone())).collect()
    }

    /// Records a failed call, keeping only the tail of a long failure message.
    pub(crate) fn failed(&self, device: DeviceKey, mut call: FailedCall) {
        if call.failure.message.len() > limits::FAILED_CALL_MESSAGE_BYTES {
            let end = tail(&call.failure.message, limits::FAILED_CALL_MESSAGE_BYTES).to_owned();
            call.failure.message = call.failure.message.with_text(end);
        }
        let mut devices = self.failed_calls.lock();
        let calls = devices.write(device);
        if calls.len() >= limits::FAILED_CALLS {
            calls.pop_front();
        }
        calls.push_back(call);
    }

    /// Returns the most recent failed calls to `device`, newest first.
    pub(crate) fn failed_calls(&self, device: &DeviceKey) -> Vec<FailedCall> {
        self.failed_calls.lock().get(device).into_iter().flatten().rev().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::outcome::{Outcome, Stage};

    #[test]
    fn recent_failed_calls_are_stored_newest_first() {
        let (log, device) = (DeviceLog::default(), DeviceKey::new("", "d"));
        for number in 0..limits::FAILED_CALLS + 3 {
            let mut failure = Failure::deadline(Stage::Device, Outcome::Unknown);
            failure.message = crate::model::outcome::Message::Text("x".repeat(number * 100).into());
            let request_id = CompactString::from(number.to_string());
            let [group, action] = [const { CompactString::const_new("") }; 2];
            let (at, took) = (Instant::now(), Duration::ZERO);
            log.failed(device.clone(), FailedCall { at, group, action, request_id, took, failure });
        }
        let calls = log.failed_calls(&device);
        assert_eq!(calls.len(), limits::FAILED_CALLS);
        assert_eq!(calls[0].request_id, (limits::FAILED_CALLS + 2).to_string());
        assert!(calls.iter().all(|call| call.failure.message.len() <= limits::FAILED_CALL_MESSAGE_BYTES));
        assert!(log.failed_calls(&DeviceKey::new("", "other")).is_empty());
    }
}
