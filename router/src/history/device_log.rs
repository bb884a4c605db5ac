//! Per-device diagnostics for operators: why the last session ended, and the most recent
//! connections and failed calls.
//!
//! The log is bounded, local to this node, and held only in memory.

use std::{collections::VecDeque, time::Duration};

use compact_str::CompactString;
use parking_lot::Mutex;
use rollcall_proto::{api, text::tail};
use rollcall_registry::model::ids::{DeviceKey, Epoch, NodeId};
use tokio::time::Instant;

use super::recent_map::RecentMap;
use crate::{limits, model::outcome::Failure};

/// When, where and why a session ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SessionEnd {
    pub at: Instant,
    pub reason: EndReason,
    /// The node that held the session.
    pub node: NodeId,
    pub epoch: Epoch,
    /// The device's remote address, or empty if the holder was another node.
    pub remote_addr: CompactString,
}

/// A connection of a device that has ended. Its session may have continued on another connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PastConnection {
    /// When the device attached on the connection.
    pub since: Instant,
    pub end: SessionEnd,
}

/// Why a session or a connection ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EndReason {
    /// Another node closed the session, and only that node has the specific reason.
    Closed,
    /// The agent ended the session.
    Left,
    /// The connection was lost, and the device did not resume in time.
    ConnectionLost,
    /// The connection was silent for two heartbeat intervals, and the device did not resume in
    /// time.
    Silent,
    /// A newer session replaced this one.
    Superseded,
    /// An operator disconnected the device.
    Operator,
    /// The device was disabled.
    Forbidden,
    /// The connection's credential stopped being valid.
    CredentialEnded(CredentialEnd),
    /// The device resumed its session on a new connection before the old one was found to be lost.
    Reconnected,
    /// The device's record was deleted.
    Deleted,
    /// The holder shut down.
    NodeStopped,
    /// The node disconnected a device that cannot move by itself, so that it reconnects elsewhere.
    SentAway,
    /// The agent violated the device protocol.
    ProtocolError,
    /// The agent did not read its frames fast enough.
    TooSlow,
}

/// Why the credential of a connection stopped being valid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CredentialEnd {
    Expired,
    /// The credential was revoked, deleted or is no longer trusted.
    Revoked,
    /// The credential is still accepted, but has different permissions.
    PermissionsChanged,
    /// The credential is a JWT whose issuer's keys the node cannot fetch.
    Unverifiable,
}

impl CredentialEnd {
    /// All values, in the order of their discriminants.
    pub(crate) const ALL: [Self; 4] =
        [Self::Expired, Self::Revoked, Self::PermissionsChanged, Self::Unverifiable];
}

impl EndReason {
    /// Converts the reason to its protobuf representation.
    pub fn to_proto(self) -> api::DisconnectReason {
        match self {
            Self::Closed | Self::SentAway => api::DisconnectReason::Closed,
            Self::Left => api::DisconnectReason::Left,
            Self::ConnectionLost => api::DisconnectReason::ConnectionLost,
            Self::Silent => api::DisconnectReason::Silent,
            Self::Superseded => api::DisconnectReason::Superseded,
            Self::Operator => api::DisconnectReason::Operator,
            Self::Forbidden | Self::CredentialEnded(_) => api::DisconnectReason::Forbidden,
            Self::Reconnected => api::DisconnectReason::Reconnected,
            Self::Deleted => api::DisconnectReason::Deleted,
            Self::NodeStopped => api::DisconnectReason::NodeStopped,
            Self::ProtocolError => api::DisconnectReason::ProtocolError,
            Self::TooSlow => api::DisconnectReason::TooSlow,
        }
    }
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
    ends: Mutex<RecentMap<DeviceKey, Option<SessionEnd>>>,
    /// Each device's connections are ordered from newest to oldest.
    connections: Mutex<RecentMap<DeviceKey, VecDeque<PastConnection>>>,
    /// Each device's calls are ordered from oldest to newest.
    failed_calls: Mutex<RecentMap<DeviceKey, VecDeque<FailedCall>>>,
}

impl Default for DeviceLog {
    fn default() -> Self {
        Self {
            ends: Mutex::new(RecentMap::new(limits::ENDED_SESSIONS)),
            connections: Mutex::new(RecentMap::new(limits::ENDED_SESSIONS)),
            failed_calls: Mutex::new(RecentMap::new(limits::FAILING_DEVICES)),
        }
    }
}

impl DeviceLog {
    /// Records the end of a session, unless the log already has a newer or more specific entry.
    ///
    /// The end of a local session is reported a second time when its Raft entry is applied, with a
    /// less specific reason.
    pub(crate) fn ended(&self, device: &DeviceKey, end: SessionEnd) {
        let mut ends = self.ends.lock();
        let last = ends.write(device.clone());
        let is_generic = matches!(end.reason, EndReason::Closed | EndReason::NodeStopped);
        let takes_precedence =
            |last: &SessionEnd| last.epoch > end.epoch || (last.epoch == end.epoch && is_generic);
        if !last.as_ref().is_some_and(takes_precedence) {
            *last = Some(end);
        }
    }

    /// Removes the entry for `device`, which is outdated because a later session has ended at an
    /// unknown time and for an unknown reason.
    pub(crate) fn ended_unseen(&self, device: &DeviceKey) {
        self.ends.lock().remove(device);
    }

    /// Removes all session ends, because the node may have missed newer ones for any device.
    pub(crate) fn missed_ends(&self) {
        self.ends.lock().clear();
    }

    /// Returns the most recent session end recorded for `device`.
    pub(crate) fn last_end(&self, device: &DeviceKey) -> Option<SessionEnd> {
        self.ends.lock().get(device).cloned().flatten()
    }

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

    /// Returns the end of each device's latest connection to this node, if it is within `period`.
    pub(crate) fn latest_connection_ends(&self, period: Duration) -> Vec<(DeviceKey, SessionEnd)> {
        let now = Instant::now();
        let devices = self.connections.lock();
        let latest =
            devices.iter().filter_map(|(device, connections)| Some((device, &connections.front()?.end)));
        let recent = latest.filter(|(_, end)| now.saturating_duration_since(end.at) <= period);
        recent.map(|(device, end)| (device.clone(), end.clone())).collect()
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
    fn registry_close_does_not_overwrite_specific_end_reason() {
        let (log, device) = (DeviceLog::default(), DeviceKey::new("", "d"));
        let end = |epoch, reason| SessionEnd {
            at: Instant::now(),
            reason,
            node: NodeId(1),
            epoch: Epoch(epoch),
            remote_addr: CompactString::default(),
        };
        let last = || log.last_end(&device).map(|end| (end.epoch.0, end.reason));
        assert_eq!(last(), None);
        log.ended(&device, end(7, EndReason::Silent));
        log.ended(&device, end(7, EndReason::Closed));
        assert_eq!(last(), Some((7, EndReason::Silent)));
        log.ended(&device, end(9, EndReason::Closed));
        log.ended(&device, end(8, EndReason::Superseded));
        assert_eq!(last(), Some((9, EndReason::Closed)));
        log.ended(&device, end(9, EndReason::Operator));
        assert_eq!(last(), Some((9, EndReason::Operator)));
    }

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
