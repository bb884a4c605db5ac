//! Finds candidates for the leader's garbage collection.

use super::{RegistryView, row::Row};
use crate::model::ids::{DeviceKey, Epoch, UnixMillis};

/// Garbage collection candidates.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ExpiredRows {
    /// Device-owned records that have had no session since the cutoff, or have no disconnect time.
    pub records: Vec<DeviceKey>,
    /// The device and epoch of sessions whose holder is down.
    pub sessions: Vec<(DeviceKey, Epoch)>,
}

impl ExpiredRows {
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.sessions.is_empty()
    }
}

impl RegistryView {
    /// Finds up to `limit` expired records and up to `limit` sessions whose holder is down. If
    /// `cutoff` is `None`, no record is expired. The record of an enrolled device is kept, so that
    /// the device stays missing.
    ///
    /// Scans all rows without a lock, which takes about 10 ms per million, so call this on a
    /// blocking thread.
    pub fn expired(&self, cutoff: Option<UnixMillis>, limit: usize) -> ExpiredRows {
        let mut found = ExpiredRows::default();
        let enrolments = self.enrolments();
        let chunks = self.tables.load().chunks();
        for row in chunks.iter().flat_map(|chunk| chunk.iter().flatten()) {
            if is_expired(row, cutoff) && enrolments.devices.get(&key(row)).is_none() {
                if found.records.len() < limit {
                    found.records.push(key(row));
                }
            } else if found.sessions.len() < limit && has_lost_its_holder(row) {
                found.sessions.push((key(row), row.epoch));
            }
        }
        // Rows are in random order in memory, but the leader's entries should be reproducible.
        found.records.sort_unstable();
        found.sessions.sort_unstable();
        found
    }
}

fn is_expired(row: &Row, cutoff: Option<UnixMillis>) -> bool {
    cutoff.is_some_and(|cutoff| row.unused_since().is_some_and(|since| since < cutoff))
}

fn has_lost_its_holder(row: &Row) -> bool {
    row.class.holder.as_deref().is_some_and(|holder| !holder.is_up())
}

fn key(row: &Row) -> DeviceKey {
    DeviceKey { namespace: row.class.namespace.clone(), device: row.device.clone() }
}
