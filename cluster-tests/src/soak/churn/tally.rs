//! What happened, and how often: a soak in which something did not happen shows nothing of it.

use std::{collections::BTreeMap, fmt};

use parking_lot::Mutex;

/// What comes and goes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum ChurnEvent {
    /// A device came.
    Came,
    /// Another process took its device over.
    TakenOver,
    /// An operator ended a device's session.
    Disconnected,
    /// A device came once, was called, and never returned.
    PassedBy,
    /// All connections of a part of the devices were cut.
    Cut,
    /// A device was asked to move to a node that had fewer.
    Moved,
    /// A call was answered.
    Replied,
    /// A call with half a megabyte each way was answered.
    Large,
    /// A call that takes twenty seconds was begun.
    Long,
    /// A call's deadline came first.
    Late,
    /// A caller did not wait for the answer.
    Abandoned,
    /// A call failed otherwise: its device was away, or its node gone.
    Failed,
    /// A broadcast was read to its end.
    Broadcast,
    /// A caller left in the middle of a broadcast.
    BroadcastLeft,
    /// A device's record was made, changed and deleted.
    Recorded,
    /// A group's policy, or who may do what, was changed.
    Ruled,
    /// Changes were watched, devices and groups listed.
    Read,
    /// Metrics of all nodes were read.
    Scraped,
    /// A node was killed, and came back.
    Killed,
    /// A node was stopped, and came back.
    Restarted,
}

impl ChurnEvent {
    /// All of them.
    pub const ALL: [Self; 20] = [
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
            Self::Came => "devices that came",
            Self::TakenOver => "devices taken over by another process",
            Self::Disconnected => "sessions ended by an operator",
            Self::PassedBy => "devices that came once and never returned",
            Self::Cut => "cuts of all connections through one proxy",
            Self::Moved => "devices asked to move to another node",
            Self::Replied => "answered calls",
            Self::Large => "answered calls of half a megabyte each way",
            Self::Long => "calls of 20 s",
            Self::Late => "calls past their deadline",
            Self::Abandoned => "calls that their callers gave up",
            Self::Failed => "calls that failed otherwise",
            Self::Broadcast => "broadcasts read to their end",
            Self::BroadcastLeft => "broadcasts left in the middle",
            Self::Recorded => "records made, changed and deleted",
            Self::Ruled => "changes of policies and rules",
            Self::Read => "looks at devices, groups and their changes",
            Self::Scraped => "looks at metrics",
            Self::Killed => "nodes killed",
            Self::Restarted => "nodes stopped",
        })
    }
}

/// The count of all that happened.
#[derive(Debug, Default)]
pub(in crate::soak) struct Tally(Mutex<BTreeMap<ChurnEvent, u64>>);

impl Tally {
    /// It happened once more.
    pub(in crate::soak) fn add(&self, what: ChurnEvent) {
        self.add_many(what, 1);
    }

    /// It happened so many times more.
    pub(in crate::soak) fn add_many(&self, what: ChurnEvent, times: u64) {
        *self.0.lock().entry(what).or_default() += times;
    }

    /// Returns how often each of them has happened, and resets the counts.
    pub(in crate::soak) fn take(&self) -> BTreeMap<ChurnEvent, u64> {
        let counted = std::mem::take(&mut *self.0.lock());
        ChurnEvent::ALL.into_iter().map(|what| (what, counted.get(&what).copied().unwrap_or(0))).collect()
    }
}
