//! Device classes, which deduplicate the attributes that many devices have in common.
//!
//! A class contains the devices that have the same namespace, profile, assignment and holder. A row
//! needs only one pointer for all of these, and a group lookup reads the classes' counts instead of
//! the rows.
//!
//! A label with a distinct value on every device creates one class per device, which makes group
//! lookups slow.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU32, Ordering},
};

use compact_str::CompactString;
use hashbrown::HashSet;
use parking_lot::RwLock;

use super::{holder::Holder, shard::RowNumber};
use crate::model::{profile::Profile, record::Assignment};

/// The devices that share a namespace, profile, assignment and holder. These attributes are
/// immutable: a device whose profile or holder changes moves to another class.
///
/// The first cache line holds all fields that a device lookup reads, and no mutable field.
#[derive(Debug)]
#[repr(C, align(64))]
pub(crate) struct DeviceClass {
    pub(crate) namespace: CompactString,
    /// The effective profile: `own` with the assignment applied.
    pub(crate) profile: Arc<Profile>,
    /// The holder of the sessions, or `None` if they are closed.
    pub(crate) holder: Option<Arc<Holder>>,
    /// `None` for device-owned records.
    pub(crate) assigned: Option<Arc<Assignment>>,
    /// The profile that the devices announced.
    pub(crate) own: Arc<Profile>,
    /// Whether the devices may be called.
    pub(crate) enabled: bool,
    /// Whether an administrator has acknowledged that the devices are offline.
    pub(crate) is_dismissed: bool,
    /// Unique within this replica. Not replicated.
    pub(super) id: u64,
    count: AtomicU32,
    /// Whether the class is in the queue of empty classes. Only accessed by the writer.
    queued: AtomicBool,
    members: RwLock<HashSet<RowNumber>>,
}

impl DeviceClass {
    pub(super) fn new(
        id: u64,
        namespace: CompactString,
        (own, profile): (Arc<Profile>, Arc<Profile>),
        assigned: Option<Arc<Assignment>>,
        holder: Option<Arc<Holder>>,
        is_dismissed: bool,
    ) -> Self {
        let members = RwLock::new(HashSet::new());
        let enabled = assigned.as_ref().is_none_or(|assigned| assigned.enabled);
        let (count, queued) = (AtomicU32::new(0), AtomicBool::new(false));
        Self { namespace, profile, holder, assigned, own, enabled, is_dismissed, id, count, queued, members }
    }

    /// Returns the holder if it is up.
    pub(crate) fn valid_holder(&self) -> Option<&Holder> {
        self.holder.as_deref().filter(|holder| holder.is_up())
    }

    /// Returns the number of members.
    pub(crate) fn count(&self) -> u32 {
        self.count.load(Ordering::Relaxed)
    }

    /// Returns the members' row numbers in arbitrary order.
    pub(crate) fn members(&self) -> Vec<RowNumber> {
        self.members.read().iter().copied().collect()
    }

    /// Adds a row. Returns `true` if the class is new and must be added to the group index.
    pub(super) fn add(&self, row: RowNumber) -> bool {
        self.members.write().insert(row);
        if let Some(holder) = &self.holder {
            holder.add_row();
        }
        self.count.fetch_add(1, Ordering::Relaxed) == 0 && !self.queued.load(Ordering::Relaxed)
    }

    /// Marks the class as queued. Returns `false` if it already was.
    pub(super) fn enqueue(&self) -> bool {
        !self.queued.swap(true, Ordering::Relaxed)
    }

    /// Clears the queued mark.
    pub(super) fn dequeue(&self) {
        self.queued.store(false, Ordering::Relaxed);
    }

    /// Updates the numbers of rows that moved within their shard. All numbers are updated under one
    /// lock, so a concurrent reader of the member list misses no row.
    pub(super) fn renumber(&self, moves: &[(RowNumber, RowNumber)]) {
        let mut members = self.members.write();
        for (from, _) in moves {
            members.remove(from);
        }
        members.extend(moves.iter().map(|(_, to)| *to));
    }

    /// Removes a row. Returns `true` if the class is now empty.
    pub(super) fn remove(&self, row: RowNumber) -> bool {
        let mut members = self.members.write();
        members.remove(&row);
        if members.capacity() > 64 && members.len() * 8 < members.capacity() {
            // Sets never shrink automatically, so release the memory left over from a peak.
            let keep = members.len() * 2;
            members.shrink_to(keep);
        }
        if let Some(holder) = &self.holder {
            holder.remove_row();
        }
        self.count.fetch_sub(1, Ordering::Relaxed) == 1
    }
}
