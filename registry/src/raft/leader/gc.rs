//! The leader's garbage collection of expired device records and of sessions whose holder is down.
//!
//! The leader scans its replica for candidates and lists them in small log entries. The state
//! machine checks each candidate again when it applies the entry, so a stale scan is harmless.

use crate::{
    clock::{BootInstant, expiry_now},
    commands::{Command, RemoveExpired, Sweep},
    limits::{GC_ENTRIES, GC_FOUND_SHARE, GC_ROWS, GC_SCAN_EVERY},
    model::{
        ids::UnixMillis,
        policy::{RegistrationMode, RegistrationPolicy},
    },
    raft::consensus::Consensus,
    runtime,
    view::{ExpiredRows, RegistryView},
};

#[derive(Debug, Default)]
pub(super) struct GarbageCollector {
    /// When the last scan ran. `None` if it reached its limit on candidates, so that the next scan
    /// is due immediately.
    scanned: Option<BootInstant>,
    /// Candidates from the last scan that have not been written to the log yet.
    found: ExpiredRows,
}

impl GarbageCollector {
    /// Drops the candidates. Called when this node is no longer the leader.
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    /// Scans the rows if a scan is due, then writes a bounded number of entries for the candidates.
    pub(super) async fn tick(&mut self, consensus: &Consensus, view: &RegistryView) {
        let (policy, at) = (view.registration_policy(), expiry_now());
        let cutoff = cutoff(policy, at);
        if self.found.is_empty() {
            self.scan(view, policy, cutoff).await;
        }
        for entry in next_entries(&mut self.found, cutoff, at) {
            if let Err(error) = consensus.write(entry).await {
                tracing::debug!(%error, "failed to remove expired records; will retry");
                self.found = ExpiredRows::default();
                return;
            }
        }
    }

    async fn scan(&mut self, view: &RegistryView, policy: RegistrationPolicy, cutoff: Option<UnixMillis>) {
        let now = BootInstant::now();
        // A short TTL requires more frequent scans. Recompute the interval, since the TTL may have
        // changed.
        let every = GC_SCAN_EVERY.min(policy.record_ttl / 4);
        if self.scanned.is_some_and(|scanned| now.since(scanned) < every) {
            return;
        }
        self.scanned = Some(now);
        let (scanning, limit) = (view.clone(), scan_limit(view.counts().devices));
        let found = runtime::spawn_blocking(move || scanning.expired(cutoff, limit)).await;
        let Ok(found) = found else { return };
        if found.records.len() == limit || found.sessions.len() == limit {
            self.scanned = None;
        }
        self.found = found;
    }
}

fn cutoff(policy: RegistrationPolicy, at: UnixMillis) -> Option<UnixMillis> {
    let ttl = u64::try_from(policy.record_ttl.as_millis()).unwrap_or(u64::MAX);
    (policy.registration == RegistrationMode::Open).then_some(UnixMillis(at.0.saturating_sub(ttl)))
}

/// Returns how many records, and how many sessions, one scan of `rows` rows may collect.
fn scan_limit(rows: u64) -> usize {
    usize::try_from(rows / GC_FOUND_SHARE).unwrap_or(usize::MAX).max(GC_ROWS * GC_ENTRIES)
}

/// Takes the next candidates from `found` and returns the entries that remove them. If `cutoff` is
/// `None`, expiry is disabled and the candidate records are discarded.
fn next_entries(found: &mut ExpiredRows, cutoff: Option<UnixMillis>, at: UnixMillis) -> Vec<Command> {
    let records = take_last(&mut found.records, GC_ROWS * GC_ENTRIES);
    let sessions = take_last(&mut found.sessions, GC_ROWS * GC_ENTRIES);
    let expired = records.chunks(GC_ROWS).filter_map(|devices| {
        let (cutoff, devices) = (cutoff?, devices.to_vec());
        Some(Command::RemoveExpired(RemoveExpired { cutoff, at, devices }))
    });
    let ended = sessions.chunks(GC_ROWS).map(|rows| Command::Sweep(Sweep { rows: rows.to_vec() }));
    expired.chain(ended).collect()
}

fn take_last<T>(rows: &mut Vec<T>, limit: usize) -> Vec<T> {
    rows.split_off(rows.len().saturating_sub(limit))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::model::ids::{DeviceKey, Epoch};

    const ROWS_PER_TICK: usize = GC_ROWS * GC_ENTRIES;

    fn found(records: usize, sessions: usize) -> ExpiredRows {
        let device = |number: usize| DeviceKey::new("", &format!("d{number}"));
        ExpiredRows {
            records: (0..records).map(device).collect(),
            sessions: (0..sessions).map(|number| (device(number), Epoch(1))).collect(),
        }
    }

    #[test]
    fn single_scan_feeds_multiple_removal_steps() {
        let mut found = found(2 * ROWS_PER_TICK + 1, ROWS_PER_TICK + 1);
        let (mut records, mut sessions, mut steps) = (0, 0, 0);
        while !found.is_empty() {
            let entries = next_entries(&mut found, Some(UnixMillis(5)), UnixMillis(9));
            assert!(entries.len() <= 2 * GC_ENTRIES);
            for entry in entries {
                match entry {
                    Command::RemoveExpired(expired) => records += expired.devices.len(),
                    Command::Sweep(ended) => sessions += ended.rows.len(),
                    other => panic!("{other:?}"),
                }
            }
            steps += 1;
        }
        assert_eq!((records, sessions, steps), (2 * ROWS_PER_TICK + 1, ROWS_PER_TICK + 1, 3));
    }

    #[test]
    fn records_do_not_expire_in_known_devices_mode() {
        let entries = next_entries(&mut found(10, 10), None, UnixMillis(9));
        assert!(matches!(entries[..], [Command::Sweep(_)]), "{entries:?}");
    }

    #[test]
    fn scan_limit_scales_with_registry_size() {
        assert_eq!(scan_limit(1_000), ROWS_PER_TICK);
        assert_eq!(scan_limit(16_000_000), 1_000_000);
    }
}
