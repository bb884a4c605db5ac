//! The write path of the tables, which keeps rows, device classes, groups and counts consistent.

use std::sync::{Arc, atomic::Ordering};

use super::{
    device_class::DeviceClass,
    device_classes::DeviceClasses,
    holder::Holder,
    row::Row,
    shard::{Move, RowNumber},
    tables::Tables,
};
use crate::model::{
    ids::{AttachNumber, DeviceKey, Epoch, InstanceId, UnixMillis},
    profile::Profile,
    record::RecordOwner,
    session_end::{Ending, LastEnd},
};

/// The result of looking up a device for modification. The row may not exist.
pub(crate) struct RowEntry {
    hash: u64,
    found: Option<(RowNumber, Row)>,
}

impl RowEntry {
    pub(crate) fn row(&self) -> Option<&Row> {
        self.found.as_ref().map(|(_, row)| row)
    }
}

/// The values to store in a row.
pub(crate) struct RowContent {
    pub(crate) epoch: Epoch,
    pub(crate) instance: InstanceId,
    pub(crate) attach_number: AttachNumber,
    /// The announced profile, before the assignment is applied.
    pub(crate) profile: Arc<Profile>,
    pub(crate) owner: RecordOwner,
    pub(crate) holder: Option<Arc<Holder>>,
    pub(crate) is_dismissed: bool,
    pub(crate) last_end: Option<LastEnd>,
}

impl RowContent {
    /// Copies the values of an existing row.
    pub(crate) fn of(row: &Row) -> Self {
        Self {
            epoch: row.epoch,
            instance: row.instance,
            attach_number: row.attach_number,
            profile: Arc::clone(&row.class.own),
            owner: row.owner(),
            holder: row.class.holder.clone(),
            is_dismissed: row.class.is_dismissed,
            last_end: row.last_end(),
        }
    }

    /// Closes the session, recording `at` as the disconnect time. A session that has already ended keeps
    /// its [`LastEnd`].
    pub(crate) fn closed(self, at: UnixMillis, ending: Ending) -> Self {
        let holder = self.holder.as_deref().filter(|holder| holder.is_up());
        let end = holder.map(|holder| LastEnd { epoch: self.epoch, node: holder.node, at, ending });
        Self { owner: self.owner.away_since(at), holder: None, last_end: end.or(self.last_end), ..self }
    }
}

/// The single writer of the tables.
#[derive(Debug)]
pub(crate) struct Writer {
    tables: Arc<Tables>,
    classes: DeviceClasses,
}

impl Writer {
    /// Creates a writer with empty tables.
    pub(crate) fn new() -> Self {
        Self { tables: Arc::new(Tables::new()), classes: DeviceClasses::default() }
    }

    pub(crate) fn tables(&self) -> &Arc<Tables> {
        &self.tables
    }

    /// Returns the number of interned profiles.
    pub(crate) fn profiles(&self) -> usize {
        self.classes.profiles()
    }

    /// Iterates over all device classes in arbitrary order.
    pub(crate) fn classes(&self) -> impl Iterator<Item = &Arc<DeviceClass>> {
        self.classes.iter()
    }

    /// Returns the interned profile equal to `profile`, or `profile` itself if there is none.
    pub(crate) fn shared(&self, profile: &Arc<Profile>) -> Arc<Profile> {
        self.classes.shared(profile)
    }

    /// Prefetches the rows of up to [`crate::limits::LOOKUP_BATCH`] devices into the CPU cache
    /// before they are modified.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = &'k DeviceKey>) {
        drop(self.tables.prefetch(keys.map(|key| (key.namespace.as_str(), key.device.as_str()))));
    }

    /// Looks up a device for a subsequent [`Self::put`] or [`Self::remove`].
    pub(crate) fn find(&self, key: &DeviceKey) -> RowEntry {
        let hash = self.tables.hash_of(&key.namespace, &key.device);
        let number = Tables::shard_of(hash);
        let shard = self.tables.shards[number].0.read();
        let found = shard
            .find(hash, &key.namespace, &key.device)
            .map(|(slot, row)| (RowNumber::new(number, slot), row.clone()));
        RowEntry { hash, found }
    }

    /// Inserts or replaces a device's row and returns its effective profile. `entry` must come from
    /// [`Self::find`], with no intervening write.
    pub(crate) fn put(&mut self, entry: RowEntry, key: &DeviceKey, content: RowContent) -> Arc<Profile> {
        let RowContent { epoch, instance, attach_number, profile, owner, holder, is_dismissed, last_end } =
            content;
        let assigned = match &owner {
            RecordOwner::Device { .. } => None,
            RecordOwner::Administrator { assigned, .. } => Some(assigned),
        };
        let class =
            self.classes.get_or_create(&key.namespace, &profile, assigned, holder.as_ref(), is_dismissed);
        let row =
            |device| Row::new(device, (epoch, instance, attach_number), &owner, last_end, Arc::clone(&class));
        match entry.found {
            None => {
                let number = self.insert(entry.hash, row(key.device.clone()));
                self.add_member(&class, number);
                self.tables.ahead.created(key);
            }
            Some((number, old)) => {
                self.tables.shards[number.shard()].0.write().replace(number.slot(), row(old.device));
                if !Arc::ptr_eq(&old.class, &class) {
                    self.add_member(&class, number);
                    self.remove_member(&old.class, number);
                }
            }
        }
        Arc::clone(&class.profile)
    }

    /// Removes a device's row, if it exists. `entry` must come from [`Self::find`], with no
    /// intervening write.
    pub(crate) fn remove(&mut self, entry: RowEntry) {
        let Some((number, old)) = entry.found else { return };
        let shard = number.shard();
        // Remove the row from its class first, because the removal below may move another row to
        // the same row number.
        self.remove_member(&old.class, number);
        let mut rows = self.tables.shards[shard].0.write();
        for moved in rows.remove(number.slot(), |row| self.tables.hash_of_row(row)) {
            self.renumber(shard, vec![moved]);
        }
        drop(rows);
        self.tables.devices.fetch_sub(1, Ordering::Relaxed);
    }

    fn insert(&self, hash: u64, row: Row) -> RowNumber {
        let shard = Tables::shard_of(hash);
        let mut rows = self.tables.shards[shard].0.write();
        let (slot, moves) = rows.insert(hash, row, |row| self.tables.hash_of_row(row));
        self.renumber(shard, moves);
        drop(rows);
        self.tables.devices.fetch_add(1, Ordering::Relaxed);
        RowNumber::new(shard, slot)
    }

    /// Updates the classes of moved rows. Must be called with the shard locked, so that no reader
    /// follows a stale number to the wrong row.
    fn renumber(&self, shard: usize, mut moves: Vec<Move>) {
        if moves.is_empty() {
            return;
        }
        moves.sort_unstable_by_key(|moved| moved.class.id);
        for moves in moves.chunk_by(|one, other| one.class.id == other.class.id) {
            let number = |slot| RowNumber::new(shard, slot);
            let renamed: Vec<_> = moves.iter().map(|one| (number(one.from), number(one.to))).collect();
            moves.iter().take(1).for_each(|one| one.class.renumber(&renamed));
        }
        self.tables.note_moves();
    }

    fn add_member(&self, class: &Arc<DeviceClass>, number: RowNumber) {
        if class.add(number) {
            self.tables.groups.write().add(class);
        }
    }

    fn remove_member(&mut self, class: &Arc<DeviceClass>, number: RowNumber) {
        if class.remove(number)
            && let Some(dropped) = self.classes.add_empty(class)
        {
            self.tables.groups.write().remove(&dropped);
        }
    }
}
