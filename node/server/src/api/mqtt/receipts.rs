//! Remembers the QoS 2 events that await their PUBREL, across the connections of a device.
//!
//! A client that has missed a PUBREC sends its message again when it reconnects. An entry includes a hash of
//! the content, because a client that has restarted uses the same packet identifiers for other messages.
//! Entries are kept in two generations, and the older one is dropped when the newer one is full or old.

use std::{
    collections::HashMap,
    hash::{BuildHasher, RandomState},
    mem,
    sync::Arc,
};

use mqtt_proto::Pid;
use parking_lot::Mutex;
use rollcall_proto::device::Event;
use rollcall_registry::model::ids::DeviceKey;
use tokio::time::Instant;

use crate::limits::{MQTT_RECEIPT_RETENTION, MQTT_RECEIPTS};

/// The entries of all devices of a node.
#[derive(Default)]
pub(crate) struct Receipts {
    hasher: RandomState,
    generations: Mutex<Generations>,
}

#[derive(Default)]
struct Generations {
    /// The hash of each event, by the hash of its device and its packet identifier.
    newer: HashMap<(u64, u16), u64>,
    older: HashMap<(u64, u16), u64>,
    /// When `newer` becomes `older`.
    until: Option<Instant>,
}

/// One device's access to the [`Receipts`].
#[derive(Clone)]
pub(super) struct DeviceReceipts {
    all: Arc<Receipts>,
    device: u64,
}

impl DeviceReceipts {
    pub(super) fn new(all: Arc<Receipts>, device: &DeviceKey) -> Self {
        Self { device: all.hasher.hash_one(device), all }
    }

    fn hash(&self, event: &Event) -> u64 {
        self.all.hasher.hash_one((&event.name, &event.payload))
    }

    /// Records that `event` was passed on.
    pub(super) fn insert(&self, id: Pid, event: &Event, now: Instant) {
        let hash = self.hash(event);
        let mut all = self.all.generations.lock();
        if all.newer.len() >= MQTT_RECEIPTS || all.until.is_none_or(|until| until <= now) {
            all.older = mem::take(&mut all.newer);
            all.until = Some(now + MQTT_RECEIPT_RETENTION);
        }
        all.newer.insert((self.device, id.value()), hash);
    }

    /// Returns whether `event` was passed on under this identifier, which has not been released since.
    pub(super) fn contains(&self, id: Pid, event: &Event) -> bool {
        let (key, hash) = ((self.device, id.value()), self.hash(event));
        let all = self.all.generations.lock();
        all.newer.get(&key).or_else(|| all.older.get(&key)) == Some(&hash)
    }

    pub(super) fn release(&self, id: Pid) {
        let key = (self.device, id.value());
        let mut all = self.all.generations.lock();
        all.newer.remove(&key);
        all.older.remove(&key);
    }
}
