//! Estimates the size of any range of log entries without storing a size per entry.
//!
//! A mark with the cumulative size is recorded about once per MiB, which is also the precision of
//! the estimates.

use std::collections::VecDeque;

use crate::limits::{LOG_SIZE_MARKS, LOG_SIZE_STEP_BYTES};

/// The cumulative size of the entries up to `index`, from an arbitrary origin.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
struct Mark {
    index: u64,
    total: u64,
}

/// A sparse index of cumulative entry sizes. Purged entries are not counted.
#[derive(Debug, Clone)]
pub(super) struct LogSizeIndex {
    /// The mark at the last purged entry.
    base: Mark,
    marks: VecDeque<Mark>,
    end: Mark,
    step_bytes: u64,
}

impl Default for LogSizeIndex {
    fn default() -> Self {
        Self {
            base: Mark::default(),
            marks: VecDeque::new(),
            end: Mark::default(),
            step_bytes: LOG_SIZE_STEP_BYTES,
        }
    }
}

impl LogSizeIndex {
    /// Records an appended entry.
    pub(super) fn push(&mut self, index: u64, bytes: usize) {
        self.end = Mark { index, total: self.end.total + bytes as u64 };
        let last = self.marks.back().unwrap_or(&self.base).total;
        if self.end.total - last >= self.step_bytes {
            self.marks.push_back(self.end);
            self.thin_out();
        }
    }

    /// Drops every second mark if there are too many. This bounds the memory for a log that is not
    /// being purged, at the cost of precision.
    fn thin_out(&mut self) {
        if self.marks.len() > LOG_SIZE_MARKS {
            self.step_bytes *= 2;
            let mut number = 0;
            self.marks.retain(|_| {
                number += 1;
                number % 2 == 0
            });
        }
    }

    /// Drops the entries at or after index `next`.
    pub(super) fn truncate_from(&mut self, next: u64) {
        while self.marks.back().is_some_and(|mark| mark.index >= next) {
            self.marks.pop_back();
        }
        if self.end.index >= next {
            self.end = *self.marks.back().unwrap_or(&self.base);
        }
    }

    /// Drops the entries up to and including `upto`.
    pub(super) fn purge(&mut self, upto: u64) {
        while let Some(mark) = self.marks.front().copied().filter(|mark| mark.index <= upto) {
            self.marks.pop_front();
            self.base = mark;
        }
        if self.end.index <= upto {
            self.base = Mark { index: upto, total: self.end.total };
            self.end = self.base;
        }
    }

    /// Estimates the size of the entries after `after`, up to and including `upto`.
    pub(super) fn between(&self, after: u64, upto: u64) -> u64 {
        self.total(upto).saturating_sub(self.total(after))
    }

    /// Returns the lowest index such that the entries after it, up to `upto`, take at most about
    /// `bytes`. Returns 0 if all entries fit.
    pub(super) fn keeping(&self, upto: u64, bytes: u64) -> u64 {
        let Some(least) = self.total(upto).checked_sub(bytes).filter(|least| *least > self.base.total) else {
            return 0;
        };
        let at = self.marks.partition_point(|mark| mark.total < least);
        self.marks.get(at).unwrap_or(&self.end).index.min(upto)
    }

    fn total(&self, index: u64) -> u64 {
        if index >= self.end.index {
            return self.end.total;
        }
        let at = self.marks.partition_point(|mark| mark.index <= index);
        at.checked_sub(1).and_then(|at| self.marks.get(at)).unwrap_or(&self.base).total
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1024 * 1024;

    fn of(entries: std::ops::Range<u64>, bytes: u64) -> LogSizeIndex {
        let mut volume = LogSizeIndex::default();
        entries.for_each(|index| volume.push(index, bytes as usize));
        volume
    }

    #[test]
    fn size_is_accurate_to_nearest_mark() {
        let volume = of(1..1_001, MIB / 10);
        let near = |found: u64, wanted: u64| {
            assert!(found.abs_diff(wanted) <= 2 * MIB, "got {found} bytes, expected about {wanted}")
        };
        near(volume.between(0, 1_000), 100 * MIB);
        near(volume.between(500, 1_000), 50 * MIB);
        near(volume.between(500, 600), 10 * MIB);
        assert_eq!(volume.between(700, 600), 0);
        assert_eq!(volume.between(2_000, 3_000), 0);
    }

    #[test]
    fn newest_entries_are_kept_within_limit() {
        let volume = of(1..1_001, MIB / 10);
        let kept_after = volume.keeping(1_000, 20 * MIB);
        assert!((800..=820).contains(&kept_after), "{kept_after}");
        let kept_after = volume.keeping(500, 20 * MIB);
        assert!((290..=320).contains(&kept_after), "{kept_after}");
        assert_eq!(
            volume.keeping(1_000, 200 * MIB),
            0,
            "all entries should be kept if the log fits the limit"
        );
    }

    #[test]
    fn entry_larger_than_limit_is_not_kept() {
        let volume = of(1..4, 8 * MIB);
        assert_eq!(volume.keeping(3, MIB), 3);
    }

    #[test]
    fn truncated_and_purged_entries_do_not_count() {
        let mut volume = of(1..1_001, MIB / 10);
        volume.truncate_from(501);
        assert!(volume.between(0, 1_000).abs_diff(50 * MIB) <= 2 * MIB);
        volume.purge(400);
        assert!(volume.between(0, 1_000).abs_diff(10 * MIB) <= 2 * MIB);
        volume.purge(5_000);
        assert_eq!(volume.between(0, 9_000), 0);
        volume.push(5_001, 4 * MIB as usize);
        assert_eq!(volume.between(5_000, 5_001), 4 * MIB);
    }

    #[test]
    fn mark_count_is_bounded() {
        let volume = of(1..20_000, 2 * MIB);
        assert!(volume.marks.len() <= LOG_SIZE_MARKS, "{}", volume.marks.len());
        let all = volume.between(0, 20_000);
        assert_eq!(all, 19_999 * 2 * MIB);
        let half = volume.between(10_000, 20_000);
        assert!(half.abs_diff(all / 2) < all / 100, "{half} should be about half of {all}");
    }
}
