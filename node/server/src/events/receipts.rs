//! Remembers the MQTT events with QoS 2 that await their PUBREL, across the connections of a device.
//!
//! A client that has missed a PUBREC sends its message again when it reconnects, possibly to another node,
//! which then takes the device's entries from the others. An entry includes a checksum of the content,
//! because a client that has restarted uses the same packet identifiers for other messages. Entries are kept
//! in two generations, and the older one is dropped when the newer one is full or old.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    mem,
    sync::Arc,
};

use parking_lot::Mutex;
use rollcall_proto::{device::Event, peer::Receipt};
use rollcall_registry::model::ids::DeviceKey;
use tokio::time::Instant;

use crate::limits::{MQTT_RECEIPT_RETENTION, MQTT_RECEIPTS};

/// The entries of all devices of a node. Cheap to clone.
#[derive(Clone, Default)]
pub struct Receipts(Arc<(RandomState, Mutex<Generations>)>);

#[derive(Default)]
struct Generations {
    /// The checksum of each event, by the hash of its device and its packet identifier.
    newer: BTreeMap<(u64, u16), u32>,
    older: BTreeMap<(u64, u16), u32>,
    /// When `newer` becomes `older`.
    until: Option<Instant>,
}

impl Generations {
    fn get(&self, key: (u64, u16)) -> Option<u32> {
        self.newer.get(&key).or_else(|| self.older.get(&key)).copied()
    }

    fn insert(&mut self, key: (u64, u16), checksum: u32, now: Instant) {
        if self.newer.len() >= MQTT_RECEIPTS || self.until.is_none_or(|until| until <= now) {
            self.older = mem::take(&mut self.newer);
            self.until = Some(now + MQTT_RECEIPT_RETENTION);
        }
        self.older.remove(&key);
        self.newer.insert(key, checksum);
    }

    fn remove(&mut self, key: (u64, u16)) {
        self.newer.remove(&key);
        self.older.remove(&key);
    }
}

impl Receipts {
    pub(crate) fn of(&self, device: &DeviceKey) -> DeviceReceipts {
        DeviceReceipts { all: self.clone(), device: self.0.0.hash_one(device) }
    }
}

/// One device's access to the [`Receipts`].
#[derive(Clone)]
pub(crate) struct DeviceReceipts {
    all: Receipts,
    device: u64,
}

impl DeviceReceipts {
    fn generations(&self) -> parking_lot::MutexGuard<'_, Generations> {
        self.all.0.1.lock()
    }

    /// Records that `event` was passed on.
    pub(crate) fn insert(&self, id: u16, event: &Event, now: Instant) {
        let checksum = checksum(event);
        self.generations().insert((self.device, id), checksum, now);
    }

    /// Returns whether `event` was passed on under this identifier, which has not been released since.
    pub(crate) fn contains(&self, id: u16, event: &Event) -> bool {
        let recorded = self.generations().get((self.device, id));
        recorded == Some(checksum(event))
    }

    pub(crate) fn release(&self, id: u16) {
        self.generations().remove((self.device, id));
    }

    /// Removes the device's entries, for the node to which it has moved. A copy that stayed behind would
    /// never be released.
    pub(crate) fn take(&self) -> Vec<Receipt> {
        let mut all = self.generations();
        let keys = (self.device, 0)..=(self.device, u16::MAX);
        let entries = all.older.range(keys.clone()).chain(all.newer.range(keys));
        let entries: Vec<_> = entries.map(|(key, checksum)| (*key, *checksum)).collect();
        entries.iter().for_each(|(key, _)| all.remove(*key));
        entries.into_iter().map(|((_, id), checksum)| Receipt { packet_id: id.into(), checksum }).collect()
    }

    /// Adds the entries that were taken from other nodes. An existing entry is newer, and is kept.
    pub(crate) fn adopt(&self, receipts: Vec<Receipt>, now: Instant) {
        let mut all = self.generations();
        for Receipt { packet_id, checksum } in receipts {
            if let Ok(id) = u16::try_from(packet_id)
                && all.get((self.device, id)).is_none()
            {
                all.insert((self.device, id), checksum, now);
            }
        }
    }
}

fn checksum(event: &Event) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(event.name.as_bytes()), &event.payload)
}
