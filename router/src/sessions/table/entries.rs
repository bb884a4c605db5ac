//! Stores the entries of the session table by epoch, and keeps its indexes in step with them.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use rollcall_registry::{
    model::ids::{DeviceKey, Epoch},
    rng::SeededMap,
};

use super::{
    groups::GroupIndex,
    resumable_groups::ResumableGroups,
    transition::{Entry, Version},
};
use crate::{
    sessions::{connection::Connection, live_device::LiveSession},
    sync::RwLock,
};

const SHARDS: usize = 16;

pub(crate) type SessionEntry = Entry<Arc<LiveSession>>;

impl Version for Arc<LiveSession> {
    fn device(&self) -> &DeviceKey {
        &self.key
    }

    fn connection(&self) -> u64 {
        self.connection.id
    }
}

#[derive(Default)]
struct Shard {
    entries: SeededMap<Epoch, SessionEntry>,
    /// The epochs of the resumable and unregistered sessions, so that their timers can run without a
    /// scan of all entries.
    detached: SeededMap<Epoch, ()>,
}

/// The entries of all sessions. The size is bounded by the number of connected devices, plus the
/// sessions that have ended within a resume window.
#[derive(Default)]
pub(crate) struct Entries {
    shards: [RwLock<Shard>; SHARDS],
    /// The live sessions by group.
    pub(crate) groups: GroupIndex,
    pub(crate) resumable_groups: ResumableGroups,
    live: AtomicUsize,
    resumable: AtomicUsize,
    closing: AtomicUsize,
}

impl Entries {
    /// Replaces the entry of `epoch` by the result of `change`, unless that is `None`. `change` runs
    /// under the shard's lock.
    pub(super) fn update(
        &self,
        epoch: Epoch,
        change: impl FnOnce(Option<&SessionEntry>) -> Option<Option<SessionEntry>>,
    ) {
        let mut shard = self.shard(epoch).write();
        let before = shard.entries.get(&epoch);
        let Some(after) = change(before) else { return };
        if let Some(Entry::Resumable(session)) = &after {
            self.resumable_groups.add(session);
        }
        self.groups.replace(before.and_then(Entry::live), after.as_ref().and_then(Entry::live));
        if let Some(Entry::Resumable(session)) = before {
            self.resumable_groups.remove(session);
        }
        // Add before subtracting, so that a session whose state stays the same is always counted.
        if let Some(count) = self.count_of(after.as_ref()) {
            count.fetch_add(1, Ordering::Relaxed);
        }
        if let Some(count) = self.count_of(before) {
            count.fetch_sub(1, Ordering::Relaxed);
        }
        match after {
            Some(Entry::Resumable(_) | Entry::Unregistered(_)) => shard.detached.insert(epoch, ()),
            Some(Entry::Live(_) | Entry::Closing(_)) | None => shard.detached.remove(&epoch),
        };
        match after {
            Some(entry) => shard.entries.insert(epoch, entry),
            None => shard.entries.remove(&epoch),
        };
    }

    pub(crate) fn get(&self, epoch: Epoch) -> Option<SessionEntry> {
        self.shard(epoch).read().entries.get(&epoch).cloned()
    }

    /// Returns the session with `epoch` if it accepts calls.
    pub(crate) fn live(&self, epoch: Epoch) -> Option<Arc<LiveSession>> {
        self.shard(epoch).read().entries.get(&epoch)?.live().cloned()
    }

    /// Returns the session with `epoch` if a connection has it, even if it accepts no calls.
    pub(crate) fn session(&self, epoch: Epoch) -> Option<Arc<LiveSession>> {
        self.shard(epoch).read().entries.get(&epoch)?.session().cloned()
    }

    pub(crate) fn live_count(&self) -> usize {
        self.live.load(Ordering::Relaxed)
    }

    pub(crate) fn resumable_count(&self) -> usize {
        self.resumable.load(Ordering::Relaxed)
    }

    /// Returns the number of entries whose sessions should be in the registry.
    pub(crate) fn registered_count(&self) -> usize {
        self.live_count() + self.resumable_count() + self.closing.load(Ordering::Relaxed)
    }

    /// Returns all epochs. Each shard is read when the iterator reaches it.
    pub(crate) fn epochs(&self) -> impl Iterator<Item = Epoch> {
        self.shards.iter().flat_map(|shard| shard.read().entries.keys().copied().collect::<Vec<_>>())
    }

    /// Returns a snapshot of the sessions that accept calls.
    pub(crate) fn all_live(&self) -> Vec<Arc<LiveSession>> {
        let mut all = Vec::new();
        for shard in &self.shards {
            all.extend(shard.read().entries.values().filter_map(Entry::live).cloned());
        }
        all
    }

    /// Returns the distinct connections of the resumable and unregistered sessions.
    pub(crate) fn detached_connections(&self) -> Vec<Arc<Connection>> {
        let mut connections = Vec::new();
        for shard in &self.shards {
            let shard = shard.read();
            let sessions = shard.detached.keys().filter_map(|epoch| shard.entries.get(epoch)?.session());
            connections.extend(sessions.map(|session| Arc::clone(&session.connection)));
        }
        connections.sort_unstable_by_key(|connection| connection.id);
        connections.dedup_by_key(|connection| connection.id);
        connections
    }

    fn count_of(&self, entry: Option<&SessionEntry>) -> Option<&AtomicUsize> {
        match entry? {
            Entry::Live(_) => Some(&self.live),
            Entry::Resumable(_) => Some(&self.resumable),
            Entry::Closing(_) => Some(&self.closing),
            Entry::Unregistered(_) => None,
        }
    }

    /// An epoch consists of a log index and a position within the batch, so both are mixed into the
    /// low bits.
    fn shard(&self, epoch: Epoch) -> &RwLock<Shard> {
        &self.shards[((epoch.0 ^ epoch.0 >> 12) % SHARDS as u64) as usize]
    }
}
