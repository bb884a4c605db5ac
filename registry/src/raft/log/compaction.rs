//! The compaction policy: when to build a snapshot, and how much of the log to retain behind it.
//! [`super::compactor`] carries it out.
//!
//! openraft's built-in policy counts only entries. This one also counts bytes, because an entry can
//! be anything from a hundred bytes to a packed batch of thousands of changes.

use crate::limits::{
    SNAPSHOT_BYTES_PER_ENTRY, SNAPSHOT_EVERY_BYTES, SNAPSHOT_EVERY_ENTRIES, SNAPSHOT_KEEP_BYTES,
    SNAPSHOT_KEEP_ENTRIES,
};

/// Bounds on the size of the log. The log holds about `snapshot_every_bytes + keep_bytes`, or twice
/// the snapshot size if that is larger.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LogBounds {
    /// Log growth in bytes that triggers a snapshot.
    pub snapshot_every_bytes: u64,
    /// Bytes of entries retained behind a snapshot.
    pub keep_bytes: u64,
}

/// Uses [`SNAPSHOT_EVERY_BYTES`] and [`SNAPSHOT_KEEP_BYTES`].
impl Default for LogBounds {
    fn default() -> Self {
        Self { snapshot_every_bytes: SNAPSHOT_EVERY_BYTES, keep_bytes: SNAPSHOT_KEEP_BYTES }
    }
}

/// The inputs of the compaction policy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct LogSize {
    pub(crate) bounds: LogBounds,
    /// The last applied index.
    pub(crate) applied: u64,
    /// The last index in the newest snapshot, or 0 if there is none.
    pub(crate) snapshot: u64,
    pub(crate) snapshot_bytes: u64,
    /// The size of the applied entries that follow the snapshot.
    pub(crate) bytes_since: u64,
}

impl LogSize {
    /// Returns whether a new snapshot is due.
    pub(crate) fn needs_snapshot(&self) -> bool {
        let entries = self.applied.saturating_sub(self.snapshot);
        let bytes = self.bounds.snapshot_every_bytes.max(self.snapshot_bytes);
        entries >= SNAPSHOT_EVERY_ENTRIES.max(self.break_even_entries())
            || (entries > 0 && self.bytes_since >= bytes)
    }

    /// Returns the number of entries that take as long to replay as the newest snapshot takes to
    /// restore.
    fn break_even_entries(&self) -> u64 {
        self.snapshot_bytes / SNAPSHOT_BYTES_PER_ENTRY
    }

    /// Returns how many bytes of entries to retain behind the snapshot.
    pub(crate) fn bytes_kept(&self) -> u64 {
        self.bounds.keep_bytes.max(self.snapshot_bytes)
    }

    /// Returns the last index to purge, or 0 for none. `kept_after` is the index after which the
    /// retained entries fit within [`Self::bytes_kept`].
    pub(crate) fn purge_upto(&self, kept_after: u64) -> u64 {
        let kept = SNAPSHOT_KEEP_ENTRIES.max(self.break_even_entries());
        self.snapshot.saturating_sub(kept).max(kept_after).min(self.snapshot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn size(applied: u64, bytes_since: u64) -> LogSize {
        let (snapshot, snapshot_bytes) = (100_000, MIB);
        LogSize { applied, snapshot, snapshot_bytes, bytes_since, ..LogSize::default() }
    }

    #[test]
    fn entry_count_or_byte_size_triggers_snapshot() {
        assert!(!size(119_999, 20 * MIB).needs_snapshot());
        assert!(size(120_000, 20 * MIB).needs_snapshot());
        assert!(!size(100_600, 255 * MIB).needs_snapshot());
        assert!(size(100_600, 256 * MIB).needs_snapshot());
    }

    #[test]
    fn snapshot_writes_do_not_exceed_log_writes() {
        let large = LogSize { snapshot_bytes: 1_000 * MIB, ..size(101_000, 999 * MIB) };
        assert!(!large.needs_snapshot());
        assert!(LogSize { bytes_since: 1_000 * MIB, ..large }.needs_snapshot());
        assert_eq!(large.bytes_kept(), 1_000 * MIB);
    }

    #[test]
    fn few_small_entries_do_not_rewrite_large_snapshot() {
        let large = |snapshot, applied| {
            let size = size(applied, 10 * MIB);
            LogSize { snapshot, snapshot_bytes: 1_000 * MIB, ..size }
        };
        assert!(!large(100_000, 1_123_999).needs_snapshot());
        assert!(large(100_000, 1_124_000).needs_snapshot());
        // The entries after the previous snapshot are retained, because a follower that is
        // installing that snapshot needs them next.
        assert_eq!(large(1_124_000, 1_124_000).purge_upto(0), 100_000);
    }

    #[test]
    fn unchanged_state_needs_no_snapshot() {
        assert!(!size(100_000, 900 * MIB).needs_snapshot());
        assert!(!LogSize::default().needs_snapshot());
    }

    #[test]
    fn purge_respects_both_limits_and_stops_at_snapshot() {
        assert_eq!(size(100_000, 0).purge_upto(0), 95_000);
        assert_eq!(size(100_000, 0).purge_upto(99_000), 99_000);
        assert_eq!(size(150_000, 0).purge_upto(120_000), 100_000);
        assert_eq!(LogSize { snapshot: 3_000, ..LogSize::default() }.purge_upto(0), 0);
    }
}
