//! Counts the operations that the soak test's workload performs ("churn events"), to verify that a
//! run exercised every kind of operation.

use std::{
    collections::BTreeMap,
    fmt,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rollcall_proto::api::Reason;

/// A kind of churn event.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChurnEvent {
    /// A device was started.
    Came,
    /// A second agent attached with the same device ID and took over the device.
    TakenOver,
    /// An operator ended a device's session.
    Disconnected,
    /// A short-lived device attached, was called once and detached permanently.
    PassedBy,
    /// All device connections through one of the test's TCP proxies were reset.
    Cut,
    /// A device was asked to move to a less loaded node.
    Moved,
    /// A call got a reply.
    Replied,
    /// A call with 500 KB in each direction got a reply.
    Large,
    /// A 20 s call was started.
    Long,
    /// A call exceeded its deadline.
    Late,
    /// A caller cancelled its call.
    Abandoned,
    /// A call failed for another reason, such as a detached device or a stopped node.
    Failed,
    /// A broadcast was read to completion.
    Broadcast,
    /// A caller abandoned a broadcast.
    BroadcastLeft,
    /// A device command was stored, for one device or a group.
    CommandSent,
    /// A watch reported that a device command succeeded.
    CommandSucceeded,
    /// A subscriber received an agent's event.
    AgentEvent,
    /// A subscriber received an MQTT device's event.
    MqttEvent,
    /// An MQTT device replied to a call.
    MqttReplied,
    /// A streamed reply was read to its end.
    Streamed,
    /// A tunnel echoed its input and closed.
    Tunnelled,
    /// A device record was created, updated and deleted.
    Recorded,
    /// A group policy and the access rules were changed.
    Ruled,
    /// A watch was started, and devices and groups were listed.
    Read,
    /// A node's metrics were scraped.
    Scraped,
    /// A node was killed and restarted.
    Killed,
    /// A node was stopped gracefully and restarted.
    Restarted,
}

impl ChurnEvent {
    pub const ALL: [Self; 27] = [
        Self::Came,
        Self::TakenOver,
        Self::Disconnected,
        Self::PassedBy,
        Self::Cut,
        Self::Moved,
        Self::Replied,
        Self::Large,
        Self::Long,
        Self::Late,
        Self::Abandoned,
        Self::Failed,
        Self::Broadcast,
        Self::BroadcastLeft,
        Self::CommandSent,
        Self::CommandSucceeded,
        Self::AgentEvent,
        Self::MqttEvent,
        Self::MqttReplied,
        Self::Streamed,
        Self::Tunnelled,
        Self::Recorded,
        Self::Ruled,
        Self::Read,
        Self::Scraped,
        Self::Killed,
        Self::Restarted,
    ];
}

impl fmt::Display for ChurnEvent {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Came => "devices started",
            Self::TakenOver => "device takeovers by a second agent",
            Self::Disconnected => "sessions ended by an operator",
            Self::PassedBy => "short-lived devices",
            Self::Cut => "resets of all connections through one proxy",
            Self::Moved => "devices asked to move to another node",
            Self::Replied => "successful calls",
            Self::Large => "successful calls with 500 KB in each direction",
            Self::Long => "long-running (20 s) calls",
            Self::Late => "timed-out calls",
            Self::Abandoned => "calls cancelled by their callers",
            Self::Failed => "calls that failed for other reasons",
            Self::Broadcast => "completed broadcasts",
            Self::BroadcastLeft => "abandoned broadcasts",
            Self::CommandSent => "device commands sent",
            Self::CommandSucceeded => "device commands that succeeded while watched",
            Self::AgentEvent => "events received from agents",
            Self::MqttEvent => "events received from MQTT devices",
            Self::MqttReplied => "successful calls to MQTT devices",
            Self::Streamed => "completed streamed replies",
            Self::Tunnelled => "completed tunnels",
            Self::Recorded => "device records created, updated and deleted",
            Self::Ruled => "policy and access rule updates",
            Self::Read => "rounds of watch and list requests",
            Self::Scraped => "metrics scrapes",
            Self::Killed => "nodes killed",
            Self::Restarted => "graceful node restarts",
        })
    }
}

/// Counters that all clients of the workload share.
#[derive(Debug, Default)]
pub(in crate::soak) struct Tally {
    /// The count and the latest time of each event kind.
    events: Mutex<BTreeMap<ChurnEvent, (u64, Instant)>>,
    /// The count of [`ChurnEvent::Failed`] by reason, over the whole run.
    failures: Mutex<BTreeMap<Reason, u64>>,
}

impl Tally {
    pub(in crate::soak) fn add(&self, event: ChurnEvent) {
        self.add_many(event, 1);
    }

    pub(in crate::soak) fn add_many(&self, event: ChurnEvent, count: u64) {
        let mut counted = self.events.lock();
        let before = counted.get(&event).map_or(0, |(count, _)| *count);
        counted.insert(event, (before + count, Instant::now()));
    }

    pub(in crate::soak) fn add_failure(&self, reason: Reason) {
        self.add(ChurnEvent::Failed);
        *self.failures.lock().entry(reason).or_default() += 1;
    }

    pub(in crate::soak) fn failures(&self) -> BTreeMap<Reason, u64> {
        self.failures.lock().clone()
    }

    /// Returns whether every event kind has been recorded.
    pub(in crate::soak) fn is_complete(&self) -> bool {
        self.events.lock().len() == ChurnEvent::ALL.len()
    }

    /// Returns the event kinds that have occurred, but not within `period`.
    pub(in crate::soak) fn stalled(&self, period: Duration) -> Vec<ChurnEvent> {
        let counted = self.events.lock();
        counted.iter().filter(|(_, (_, at))| at.elapsed() > period).map(|(event, _)| *event).collect()
    }

    /// Returns the count of every event kind, including zeros, and resets the counters.
    pub(in crate::soak) fn take(&self) -> BTreeMap<ChurnEvent, u64> {
        let counted = std::mem::take(&mut *self.events.lock());
        let count = |event| counted.get(&event).map_or(0, |(count, _)| *count);
        ChurnEvent::ALL.into_iter().map(|event| (event, count(event))).collect()
    }
}
