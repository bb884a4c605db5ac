//! One shard of the device table: an open-addressing hash table whose rows are stored in chunks.
//!
//! Chunks are copy-on-write. Snapshots and listings clone the chunk pointers, and the first write
//! to a shared chunk copies it.

use std::{hint::black_box, sync::Arc};

use super::{
    device_class::DeviceClass,
    row::Row,
    slot_index::{SlotIndex, slots_in},
};
use crate::limits::ROW_CHUNK;

/// The unit of copy-on-write.
pub(crate) type Chunk = [Option<Row>; ROW_CHUNK];

/// The location of a row: the shard number in the low 8 bits, and the slot within the shard above
/// them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct RowNumber(u32);

impl RowNumber {
    pub(super) fn new(shard: usize, slot: u32) -> Self {
        Self((slot << 8) | (shard as u32 & 0xff))
    }

    pub(super) fn shard(self) -> usize {
        (self.0 & 0xff) as usize
    }

    pub(super) fn slot(self) -> u32 {
        self.0 >> 8
    }
}

/// Records that a row moved to another slot of its shard.
pub(super) struct Move {
    pub(super) class: Arc<DeviceClass>,
    pub(super) from: u32,
    pub(super) to: u32,
}

#[derive(Debug, Default)]
pub(super) struct Shard {
    index: SlotIndex,
    chunks: Vec<Arc<Chunk>>,
    rows: usize,
}

impl Shard {
    /// Returns a device's slot and row.
    pub(super) fn find(&self, hash: u64, namespace: &str, device: &str) -> Option<(u32, &Row)> {
        // Prefetch the most likely row while the slot index loads its hash tags. Loading the tags
        // first and the row afterwards is 20% slower.
        black_box(self.row(self.index.likely_slot(hash)).is_some());
        let is_match = |slot| self.row(slot).is_some_and(|row| row.is_of(namespace, device));
        let slot = self.index.find(hash, is_match)?;
        self.row(slot).map(|row| (slot, row))
    }

    /// Returns the first slot whose tag matches `hash`. It may hold a different device.
    pub(super) fn first_candidate(&self, hash: u64) -> Option<u32> {
        self.index.first_candidate(hash)
    }

    pub(super) fn row(&self, slot: u32) -> Option<&Row> {
        row_in(&self.chunks, slot)
    }

    /// Inserts the row of a new device. Returns its slot and the rows that moved because the table
    /// grew.
    pub(super) fn insert(&mut self, hash: u64, row: Row, hash_of: impl Fn(&Row) -> u64) -> (u32, Vec<Move>) {
        let mut moves = Vec::new();
        if !fits(self.rows + 1, self.chunks.len()) {
            moves = self.resize((self.chunks.len() * 7 / 5).max(self.chunks.len() + 1), &hash_of);
        }
        self.rows += 1;
        (self.place(hash, row), moves)
    }

    pub(super) fn replace(&mut self, slot: u32, row: Row) {
        put(&mut self.chunks, slot, Some(row));
    }

    /// Removes the row in `slot`. Returns the resulting moves in the order in which they happened.
    pub(super) fn remove(&mut self, slot: u32, hash_of: impl Fn(&Row) -> u64) -> Vec<Move> {
        let mut moves = Vec::new();
        let hash = |slot| row_in(&self.chunks, slot).map_or(0, &hash_of);
        self.index.free(slot, hash, |from, to| moves.push((from, to)));
        self.rows -= 1;
        put(&mut self.chunks, slot, None);
        let moved = moves.into_iter().filter_map(|(from, to)| {
            let row = put(&mut self.chunks, from, None)?;
            let class = Arc::clone(&row.class);
            put(&mut self.chunks, to, Some(row));
            Some(Move { class, from, to })
        });
        let mut moves: Vec<Move> = moved.collect();
        let target = target_chunks(self.rows);
        if self.chunks.len() > 2 * target {
            moves.extend(self.resize(target, &hash_of));
        }
        moves
    }

    /// Rehashes all rows into a table of `chunks` chunks.
    fn resize(&mut self, chunks: usize, hash_of: impl Fn(&Row) -> u64) -> Vec<Move> {
        let old = std::mem::take(&mut self.chunks);
        self.index = SlotIndex::with_slots(chunks * ROW_CHUNK);
        self.chunks.reserve_exact(chunks);
        self.chunks.extend((0..chunks).map(|_| Arc::new([const { None }; ROW_CHUNK])));
        let mut moves = Vec::with_capacity(self.rows);
        for (number, chunk) in (0..).zip(old) {
            for (slot, row) in (number * ROW_CHUNK as u32..).zip(rows_of(chunk)) {
                let Some(row) = row else { continue };
                let class = Arc::clone(&row.class);
                let to = self.place(hash_of(&row), row);
                moves.push(Move { class, from: slot, to });
            }
        }
        moves
    }

    /// Stores a row in a free slot of its probe sequence.
    fn place(&mut self, hash: u64, row: Row) -> u32 {
        // The load factor guarantees a free slot.
        let slot = self.index.insert(hash).unwrap_or_default();
        put(&mut self.chunks, slot, Some(row));
        slot
    }

    /// Returns whether every row is reachable and counted, and the table is no larger than
    /// necessary.
    pub(super) fn is_dense(&self, hash_of: impl Fn(&Row) -> u64) -> bool {
        let slots = 0..self.index.slots() as u32;
        let occupied: Vec<(u32, &Row)> = slots.filter_map(|slot| Some((slot, self.row(slot)?))).collect();
        let is_found =
            |(slot, row): &(u32, &Row)| self.index.find(hash_of(row), |found| found == *slot).is_some();
        occupied.iter().all(is_found)
            && occupied.len() == self.rows
            && self.chunks.len() <= 2 * target_chunks(self.rows).max(1)
    }

    /// Returns the current chunks. Clones of these pointers are unaffected by later writes.
    pub(super) fn chunks(&self) -> &[Arc<Chunk>] {
        &self.chunks
    }
}

/// Returns whether the load factor is at most 15/16. Above that, probe sequences become long.
fn fits(rows: usize, chunks: usize) -> bool {
    rows * 16 <= slots_in(chunks * ROW_CHUNK) * 15
}

/// Returns the number of chunks that holds `rows` rows at a load factor of 3/4.
fn target_chunks(rows: usize) -> usize {
    (rows * 4).div_ceil(ROW_CHUNK * 3)
}

fn row_in(chunks: &[Arc<Chunk>], slot: u32) -> Option<&Row> {
    let slot = slot as usize;
    chunks.get(slot / ROW_CHUNK)?[slot % ROW_CHUNK].as_ref()
}

/// Replaces the contents of a slot and returns the previous row.
fn put(chunks: &mut [Arc<Chunk>], slot: u32, row: Option<Row>) -> Option<Row> {
    let slot = slot as usize;
    let chunk = Arc::make_mut(chunks.get_mut(slot / ROW_CHUNK)?);
    std::mem::replace(&mut chunk[slot % ROW_CHUNK], row)
}

/// Moves the rows out of a chunk, or clones them if the chunk is shared.
fn rows_of(mut chunk: Arc<Chunk>) -> impl Iterator<Item = Option<Row>> {
    (0..ROW_CHUNK).map(move |at| match Arc::get_mut(&mut chunk) {
        Some(chunk) => chunk[at].take(),
        None => chunk[at].clone(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::{
        ids::{Epoch, InstanceId, UnixMillis},
        profile::Profile,
        record::RecordOwner,
    };

    fn hash_of(row: &Row) -> u64 {
        row.epoch.0.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(17)
    }

    fn is_found(shard: &Shard, row: &Row) -> bool {
        shard.find(hash_of(row), "default", &row.device).is_some_and(|(_, found)| found.epoch == row.epoch)
    }

    #[test]
    fn rows_survive_shard_growth_and_shrinkage() {
        let profile = Arc::new(Profile::default());
        let class =
            DeviceClass::new(1, "default".into(), (profile.clone(), profile), None, None, Default::default());
        let (class, owner) = (Arc::new(class), RecordOwner::Device { away_since: UnixMillis(0) });
        let row = |number: u64| {
            let session = (Epoch(number), InstanceId(1), crate::model::ids::AttachNumber(1));
            Row::new(format!("d{number}").into(), session, &owner, None, Arc::clone(&class))
        };
        let mut shard = Shard::default();
        for number in 0..2_000 {
            let new = row(number);
            let (slot, _) = shard.insert(hash_of(&new), new, hash_of);
            assert!(shard.row(slot).is_some_and(|row| row.epoch.0 == number));
            assert!(
                number % 16 != 0 || shard.is_dense(hash_of),
                "shard should be dense after insertion {number}"
            );
        }
        for number in 0..2_000 {
            let old = row(number * 7 % 2_000);
            let (slot, _) = shard.find(hash_of(&old), "default", &old.device).unwrap();
            shard.remove(slot, hash_of);
            assert!(!is_found(&shard, &old));
            assert!(
                number % 16 != 0 || shard.is_dense(hash_of),
                "shard should be dense after removal {number}"
            );
        }
        assert!(shard.chunks.is_empty());
    }
}
