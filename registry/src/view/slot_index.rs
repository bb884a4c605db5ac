//! The index of a shard's hash table, which maps a device's hash to the slot of its row.
//!
//! The index stores one byte per slot, a tag taken from the hash, while the rows are stored
//! separately. Slots are probed linearly in groups of 16, whose tags are compared together.
//!
//! With a million rows, lookup time is dominated by cache misses. The tags are small enough to stay
//! in the cache, so the only cache miss of a lookup is on the row itself. An index of four bytes
//! per row would add a second miss.

/// The number of slots whose tags are compared together.
const GROUP: usize = 16;
/// The tag of a free slot.
const FREE: u8 = 0;

/// The tags of all slots.
#[derive(Debug, Default)]
pub(super) struct SlotIndex {
    groups: Box<[[u8; GROUP]]>,
}

impl SlotIndex {
    /// Creates an empty index. `slots` is rounded down to a multiple of 16.
    pub(super) fn with_slots(slots: usize) -> Self {
        Self { groups: vec![[FREE; GROUP]; slots_in(slots) / GROUP].into() }
    }

    pub(super) fn slots(&self) -> usize {
        self.groups.len() * GROUP
    }

    /// Returns the slot with this hash's tag for which `matches` returns `true`.
    pub(super) fn find(&self, hash: u64, matches: impl Fn(u32) -> bool) -> Option<u32> {
        let mut at = self.home(hash);
        for _ in 0..self.groups.len() {
            let group = self.groups.get(at)?;
            let mut equal = equal(group, tag(hash));
            while equal != 0 {
                let slot = slot(at, equal);
                if matches(slot) {
                    return Some(slot);
                }
                equal &= equal - 1;
            }
            if self.has_free_slot(at) {
                return None;
            }
            at = self.after(at);
        }
        None
    }

    /// Returns the first slot that [`Self::find`] would try, provided that it is in the first group
    /// of the probe sequence.
    pub(super) fn first_candidate(&self, hash: u64) -> Option<u32> {
        let at = self.home(hash);
        let equal = equal(self.groups.get(at)?, tag(hash));
        (equal != 0).then(|| slot(at, equal))
    }

    /// Predicts the slot for `hash` without reading the tags. The prediction is correct for more
    /// than half of all rows.
    pub(super) fn likely_slot(&self, hash: u64) -> u32 {
        slot(self.home(hash), likely(hash))
    }

    /// Claims a free slot in the first group of the probe sequence that has one, preferring the
    /// predicted position. Returns `None` if the index is full.
    pub(super) fn insert(&mut self, hash: u64) -> Option<u32> {
        let mut at = self.home(hash);
        for _ in 0..self.groups.len() {
            let free = equal(self.groups.get(at)?, FREE);
            if free != 0 {
                let is_likely_free = free & likely(hash) != 0;
                let slot = slot(at, if is_likely_free { likely(hash) } else { free });
                self.set(slot, tag(hash));
                return Some(slot);
            }
            at = self.after(at);
        }
        None
    }

    /// Frees a slot using backward-shift deletion (Knuth 6.4, Algorithm R): rows that probed past
    /// the slot's group move back, so that searches for them do not stop at the hole.
    ///
    /// `hash_of` returns the hash of the row in a slot, and `moved(from, to)` is called for each
    /// move.
    pub(super) fn free(
        &mut self,
        mut hole: u32,
        hash_of: impl Fn(u32) -> u64,
        mut moved: impl FnMut(u32, u32),
    ) {
        let mut group = hole as usize / GROUP;
        // A search never continues past a group that has a free slot.
        let mut keep_scanning = !self.has_free_slot(group);
        self.set(hole, FREE);
        let mut at = self.after(group);
        while keep_scanning {
            keep_scanning = !self.has_free_slot(at);
            let reach = self.distance(group, at);
            let passed = |slot: &u32| self.distance(self.home(hash_of(*slot)), at) >= reach;
            let found = self.taken(at).find(passed);
            if let Some(from) = found {
                let tag = self.groups[at][from as usize % GROUP];
                self.set(hole, tag);
                self.set(from, FREE);
                moved(from, hole);
                (hole, group) = (from, at);
            }
            at = self.after(at);
            keep_scanning &= at != group;
        }
    }

    /// Returns the occupied slots of a group.
    fn taken(&self, group: usize) -> impl Iterator<Item = u32> + use<> {
        let tags = self.groups[group];
        (0..GROUP).filter(move |at| tags[*at] != FREE).map(move |at| (group * GROUP + at) as u32)
    }

    fn set(&mut self, slot: u32, tag: u8) {
        let slot = slot as usize;
        self.groups[slot / GROUP][slot % GROUP] = tag;
    }

    fn has_free_slot(&self, group: usize) -> bool {
        equal(&self.groups[group], FREE) != 0
    }

    /// Returns the number of probe steps from one group to another.
    fn distance(&self, from: usize, to: usize) -> usize {
        if to >= from { to - from } else { to + self.groups.len() - from }
    }

    /// Returns the first group of the probe sequence, by scaling the low 32 bits of the hash to the
    /// number of groups, which need not be a power of two.
    fn home(&self, hash: u64) -> usize {
        ((u64::from(hash as u32) * self.groups.len() as u64) >> 32) as usize
    }

    fn after(&self, group: usize) -> usize {
        if group + 1 == self.groups.len() { 0 } else { group + 1 }
    }
}

/// Returns the number of usable slots in a table with space for `capacity` rows.
pub(super) const fn slots_in(capacity: usize) -> usize {
    capacity / GROUP * GROUP
}

/// Takes the tag from the top byte of the hash. The low bits select the group, and the middle bits
/// the shard.
fn tag(hash: u64) -> u8 {
    ((hash >> 56) as u8).max(FREE + 1)
}

/// Returns a mask of the preferred slot within a group, taken from hash bits that have no other
/// use.
fn likely(hash: u64) -> u16 {
    1 << ((hash >> 40) as usize % GROUP)
}

/// Returns a mask of the slots whose tag equals `tag`.
fn equal(group: &[u8; GROUP], tag: u8) -> u16 {
    (0..GROUP).fold(0, |bits, at| bits | (u16::from(group[at] == tag) << at))
}

/// Returns the slot of the lowest set bit in `bits`.
fn slot(group: usize, bits: u16) -> u32 {
    (group * GROUP) as u32 + bits.trailing_zeros()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    /// An index and the hashes of its rows.
    struct Table {
        index: SlotIndex,
        hashes: HashMap<u32, u64>,
    }

    impl Table {
        fn insert(&mut self, hash: u64) {
            let slot = self.index.insert(hash).unwrap();
            assert_eq!(self.hashes.insert(slot, hash), None, "slot should not be allocated twice");
        }

        fn find(&self, hash: u64) -> Option<u32> {
            self.index.find(hash, |slot| self.hashes.get(&slot) == Some(&hash))
        }

        fn remove(&mut self, hash: u64) {
            let hole = self.find(hash).unwrap();
            let mut moves = Vec::new();
            let hashes = self.hashes.clone();
            self.index.free(hole, |slot| hashes[&slot], |from, to| moves.push((from, to)));
            self.hashes.remove(&hole);
            for (from, to) in moves {
                let hash = self.hashes.remove(&from).unwrap();
                assert_eq!(self.hashes.insert(to, hash), None, "row should move only into a free slot");
            }
        }
    }

    /// Returns hashes that collide heavily, in few groups and with few distinct tags.
    fn hash(number: u64) -> u64 {
        let mixed = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        (mixed & 0x0300_0000_0000_0000) | number << 33 | (mixed >> 40 & 0x3) << 30
    }

    #[test]
    fn only_inserted_hashes_are_found() {
        let mut table = Table { index: SlotIndex::with_slots(256), hashes: HashMap::new() };
        assert_eq!(SlotIndex::default().find(1, |_| true), None);
        (0..224).for_each(|number| table.insert(hash(number)));
        for number in 0..224 {
            assert!(table.find(hash(number)).is_some(), "{number}");
        }
        assert_eq!(table.find(hash(1_000)), None);
    }

    #[test]
    fn removing_hash_keeps_other_hashes_findable() {
        let mut table = Table { index: SlotIndex::with_slots(256), hashes: HashMap::new() };
        (0..256).for_each(|number| table.insert(hash(number)));
        for number in 0..256 {
            let number = number * 37 % 256;
            table.remove(hash(number));
            assert_eq!(table.find(hash(number)), None);
            for other in table.hashes.values() {
                assert!(table.find(*other).is_some(), "another hash was lost after removing {number}");
            }
            assert_eq!(
                table.index.groups.iter().flatten().filter(|tag| **tag != FREE).count(),
                table.hashes.len()
            );
        }
    }
}
