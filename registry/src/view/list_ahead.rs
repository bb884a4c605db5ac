//! Read-ahead of sorted device ids for paginated listings.
//!
//! Without it, every page would scan all rows, and listing ten million devices would scan them ten
//! thousand times.
//!
//! A range caches all ids of a namespace between two bounds. The writer adds newly created ids to
//! it, and a page looks up the current row of each id, so the page has the same contents as one
//! produced by a full scan.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Bound,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

use compact_str::CompactString;
use parking_lot::Mutex;

use crate::{limits::LISTS_AHEAD, model::ids::DeviceKey};

/// The cached id ranges.
#[derive(Debug, Default)]
pub(super) struct ReadAhead {
    /// Whether any ranges exist. Lets the writer skip the lock when there are none.
    is_used: AtomicBool,
    ranges: Mutex<Ranges>,
}

#[derive(Debug, Default)]
struct Ranges {
    /// Oldest first.
    all: VecDeque<Range>,
    last_number: u64,
}

/// The ids of a namespace that are greater than `after`, up to `end`.
#[derive(Debug)]
struct Range {
    number: u64,
    namespace: CompactString,
    after: CompactString,
    end: End,
    ids: BTreeSet<CompactString>,
    /// The range is dropped if it grows beyond this many ids.
    max_ids: usize,
    /// Whether the range was read recently, which protects it from eviction. Cleared when another
    /// listing finds no free slot.
    is_used: bool,
}

#[derive(Debug, PartialEq, Eq)]
enum End {
    /// The rows are still being scanned, and the range cannot be used yet.
    Unknown,
    /// The inclusive upper bound.
    At(CompactString),
    /// The range extends to the end of the namespace.
    Last,
}

impl Range {
    /// Returns whether this id falls within the range.
    fn spans(&self, namespace: &str, device: &str) -> bool {
        let is_within = match &self.end {
            End::At(end) => device <= end.as_str(),
            End::Unknown | End::Last => true,
        };
        self.namespace == namespace && device > self.after.as_str() && is_within
    }

    /// Returns whether the range covers the ids that directly follow `after`.
    fn continues(&self, namespace: &str, after: &str) -> bool {
        let is_within = match &self.end {
            End::Unknown => false,
            End::At(end) => after < end.as_str(),
            End::Last => true,
        };
        self.namespace == namespace && after >= self.after.as_str() && is_within
    }
}

impl ReadAhead {
    /// Reserves a range that starts after `after`, and returns its number. Must be called before
    /// scanning the rows, so that the range captures ids created during the scan.
    ///
    /// Returns `None` if all slots are in use by active listings. Evicting one would cause
    /// thrashing, with each listing reading ahead for every page and never using the result.
    pub(super) fn begin(&self, namespace: &str, after: &str, max_ids: usize) -> Option<u64> {
        let mut ranges = self.ranges.lock();
        let mut unused = None;
        if ranges.all.len() >= LISTS_AHEAD {
            let Some(at) = ranges.all.iter().position(|range| !range.is_used) else {
                ranges.all.iter_mut().for_each(|range| range.is_used = false);
                return None;
            };
            unused = ranges.all.remove(at);
        }
        ranges.last_number += 1;
        let number = ranges.last_number;
        let (namespace, after) = (namespace.into(), after.into());
        let range = Range {
            number,
            namespace,
            after,
            end: End::Unknown,
            ids: BTreeSet::new(),
            max_ids,
            is_used: true,
        };
        ranges.all.push_back(range);
        self.is_used.store(true, Ordering::Relaxed);
        drop(ranges);
        // Free the evicted range, which may be large, outside the lock that the writer needs.
        drop(unused);
        Some(number)
    }

    /// Fills a range with the scanned `ids`. `end` is its upper bound, or `None` if it extends to
    /// the end of the namespace.
    pub(super) fn complete(&self, number: u64, mut ids: BTreeSet<CompactString>, end: Option<CompactString>) {
        let mut ranges = self.ranges.lock();
        // The range may have been dropped during the scan.
        if let Some(range) = ranges.all.iter_mut().find(|range| range.number == number) {
            range.end = end.map_or(End::Last, End::At);
            // The lock blocks the writer, so merge the few newly created ids into the large set
            // rather than the reverse.
            let created = std::mem::take(&mut range.ids).into_iter();
            ids.extend(created.filter(|id| !matches!(&range.end, End::At(end) if id > end)));
            range.ids = ids;
        }
    }

    /// Adds a newly created device to the ranges that cover it.
    pub(super) fn created(&self, device: &DeviceKey) {
        if !self.is_used.load(Ordering::Relaxed) {
            return;
        }
        let mut ranges = self.ranges.lock();
        for range in &mut ranges.all {
            if range.spans(&device.namespace, &device.device) {
                range.ids.insert(device.device.clone());
            }
        }
        let Some(at) = ranges.all.iter().position(|range| range.ids.len() > range.max_ids) else { return };
        let dropped = ranges.all.remove(at);
        self.is_used.store(!ranges.all.is_empty(), Ordering::Relaxed);
        drop(ranges);
        // Freeing a million ids can take 100 ms, so do it off the apply path. If no thread can be
        // spawned, they are freed here.
        let _ = thread::Builder::new().name("free-ids".to_owned()).spawn(move || drop(dropped));
    }

    /// Returns up to `limit` sorted ids greater than `after`, some of which may no longer have a
    /// row. Returns `None` if no range covers them, and an empty list at the end of the namespace.
    pub(super) fn next(&self, namespace: &str, after: &str, limit: usize) -> Option<Vec<CompactString>> {
        let mut ranges = self.ranges.lock();
        let at = ranges.all.iter().position(|range| range.continues(namespace, after))?;
        ranges.all[at].is_used = true;
        let bounds = (Bound::Excluded(after), Bound::Unbounded);
        let mut rest = ranges.all[at].ids.range::<str, _>(bounds);
        let ids = rest.by_ref().take(limit).cloned().collect();
        if rest.next().is_none() {
            // The listing has consumed the range.
            let read = ranges.all.remove(at);
            self.is_used.store(!ranges.all.is_empty(), Ordering::Relaxed);
            drop(ranges);
            drop(read);
        }
        Some(ids)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ids(ids: &[&str]) -> BTreeSet<CompactString> {
        ids.iter().map(|id| CompactString::new(id)).collect()
    }

    fn next(ahead: &ReadAhead, after: &str, limit: usize) -> Option<Vec<String>> {
        let ids = ahead.next("default", after, limit)?;
        Some(ids.into_iter().map(|id| id.to_string()).collect())
    }

    #[test]
    fn range_includes_scanned_and_newly_created_ids() {
        let ahead = ReadAhead::default();
        ahead.created(&DeviceKey::new("", "c0"));
        let number = ahead.begin("default", "b", 100).expect("a range slot should be available");
        for id in ["b", "c1", "e1", "d5"] {
            ahead.created(&DeviceKey::new("", id));
        }
        ahead.created(&DeviceKey::new("other", "c2"));
        assert_eq!(next(&ahead, "b", 9), None, "incomplete range should not be served");
        ahead.complete(number, ids(&["c", "d", "e"]), Some("e".into()));
        ahead.created(&DeviceKey::new("", "c3"));
        ahead.created(&DeviceKey::new("", "f"));
        assert_eq!(next(&ahead, "a", 9), None, "range should not serve ids before its start");
        assert_eq!(next(&ahead, "b", 3), Some(vec!["c".into(), "c1".into(), "c3".into()]));
        assert_eq!(next(&ahead, "c3", 9), Some(vec!["d".into(), "d5".into(), "e".into()]));
        assert_eq!(next(&ahead, "c3", 9), None, "exhausted range should be dropped");
        assert!(!ahead.is_used.load(Ordering::Relaxed));
    }

    #[test]
    fn final_range_reports_end_of_list() {
        let ahead = ReadAhead::default();
        let number = ahead.begin("default", "b", 100).expect("a range slot should be available");
        ahead.complete(number, ids(&["c", "d"]), None);
        assert_eq!(next(&ahead, "b", 1), Some(vec!["c".into()]));
        assert_eq!(next(&ahead, "d", 1), Some(Vec::new()));
        assert_eq!(next(&ahead, "d", 1), None);
    }

    #[test]
    fn range_count_and_size_are_bounded() {
        let ahead = ReadAhead::default();
        for number in 0..LISTS_AHEAD {
            let begun = ahead.begin(&format!("n{number}"), "", 3).expect("a range slot should be available");
            ahead.complete(begun, ids(&["a", "b"]), None);
        }
        assert_eq!(ahead.begin("another", "", 3), None, "ranges in use should not be evicted");
        assert!(ahead.next("n1", "", 1).is_some());
        assert!(ahead.begin("another", "", 3).is_some());
        assert_eq!(ahead.next("n0", "", 1), None, "oldest idle range should be evicted");
        ahead.created(&DeviceKey::new("n1", "c"));
        assert!(ahead.next("n1", "", 1).is_some());
        ahead.created(&DeviceKey::new("n1", "d"));
        assert_eq!(ahead.next("n1", "", 1), None, "range with too many ids should be dropped");
    }
}
