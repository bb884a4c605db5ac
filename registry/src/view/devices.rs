//! Device lookups and paginated device listings.
//!
//! Rows are stored in hash order, so a sorted page requires a scan of all rows. Two shortcuts avoid
//! scanning once per page: a small group is listed through the group index, and a long listing
//! reads its next ids ahead (see `list_ahead`).

use std::{
    cmp::Ordering,
    collections::BinaryHeap,
    sync::{Arc, atomic::Ordering::Relaxed},
};

use compact_str::CompactString;

use super::{DeviceFilter, DeviceView, RegistryView, Route, row::Row, shard::Chunk, tables::Tables};
use crate::{
    limits::{LIST_AHEAD_SHARE, LIST_SAMPLE, LOOKUP_BATCH},
    model::ids::{DeviceKey, namespace_or_default},
    runtime,
};

impl RegistryView {
    pub fn device(&self, key: &DeviceKey) -> Option<DeviceView> {
        self.tables.load().read(&key.namespace, &key.device, view_of)
    }

    /// Returns a device if it matches `filter`.
    pub fn matching_device(
        &self,
        namespace: &str,
        id: &str,
        filter: &DeviceFilter<'_>,
    ) -> Option<DeviceView> {
        let view = |row: &Row| matches(row, filter).then(|| view_of(row));
        self.tables.load().read(namespace_or_default(namespace), id, view).flatten()
    }

    /// Returns whether a credential for the groups that satisfy `is_allowed` may use the id `key`.
    ///
    /// The credential must cover the record's effective groups, or the groups that the device last
    /// announced, because an assignment must not lock the device out. An id without a record or
    /// without groups is free.
    pub fn may_claim(&self, key: &DeviceKey, is_allowed: impl Fn(&str) -> bool) -> bool {
        let covers = |groups: &[CompactString]| groups.iter().all(|group| is_allowed(group));
        let check = |row: &Row| {
            let announced = &row.class.own.groups;
            covers(&row.class.profile.groups) || (!announced.is_empty() && covers(announced))
        };
        self.tables.load().read(&key.namespace, &key.device, check).unwrap_or(true)
    }

    /// Returns the route to a device. Does not allocate.
    pub fn route(&self, namespace: &str, device: &str) -> Route {
        let namespace = namespace_or_default(namespace);
        self.tables.load().read(namespace, device, route_of).unwrap_or(Route::NotConnected)
    }

    /// Looks up the routes to several devices, passing each to `found` with its position. Does not
    /// allocate.
    ///
    /// Prefetches 16 rows at a time, which is faster than individual lookups when the registry does
    /// not fit in the CPU cache.
    pub fn routes_to<'k>(
        &self,
        devices: impl Iterator<Item = (&'k str, &'k str)> + Clone,
        mut found: impl FnMut(usize, Route),
    ) {
        let devices = devices.map(|(namespace, device)| (namespace_or_default(namespace), device));
        let (tables, mut devices, mut first) = (self.tables.load(), devices.peekable(), 0);
        while devices.peek().is_some() {
            let rows = tables.prefetch(devices.clone());
            for (at, (namespace, device)) in devices.by_ref().take(LOOKUP_BATCH).enumerate() {
                found(first + at, rows.row(at, namespace, device).map_or(Route::NotConnected, route_of));
            }
            first += LOOKUP_BATCH;
        }
    }

    /// Returns up to `limit` matching devices with an id greater than `after`, sorted by id.
    ///
    /// Scans all rows without a lock, which takes about 10 ms per million. A long listing reads ids
    /// ahead, so that all of its pages together need only a few scans. For a small group, only the
    /// group's rows are read.
    pub fn devices_after(
        &self,
        namespace: &str,
        after: Option<&str>,
        filter: &DeviceFilter<'_>,
        limit: usize,
    ) -> Vec<DeviceView> {
        if limit == 0 {
            return Vec::new();
        }
        let tables = self.tables.load();
        let listed = Listing { tables: &tables, namespace: namespace_or_default(namespace), filter };
        let after = after.unwrap_or_default();
        if let Some(page) = listed.of_small_group(after, limit) {
            return page;
        }
        // Treat the read-ahead path as blocking too, because it is slow if few of the ids match the
        // filter.
        runtime::blocking(|| {
            let (mut page, rest) = listed.read_ahead(after, limit);
            let Some(rest) = rest else { return page };
            let chunks = tables.chunks();
            page.extend(listed.first(&chunks, &rest, limit - page.len()));
            if listed.is_long(&chunks, &rest, limit) {
                drop(chunks);
                // Start the read-ahead at `rest` rather than at the end of the page, because the
                // caller may truncate the page to fit a message size limit and resume from an
                // earlier id.
                listed.ahead_of(&rest);
            }
            page
        })
    }

    /// Passes every matching device to `visit`, in arbitrary order. Scans all rows without a lock.
    pub fn visit_devices(&self, namespace: &str, filter: &DeviceFilter<'_>, visit: impl FnMut(DeviceView)) {
        let tables = self.tables.load();
        let listed = Listing { tables: &tables, namespace: namespace_or_default(namespace), filter };
        runtime::blocking(|| {
            let chunks = tables.chunks();
            let rows = chunks.iter().flat_map(|chunk| chunk.iter().flatten());
            rows.filter(|row| listed.contains(row)).map(view_of).for_each(visit);
        });
    }
}

/// A device listing from which pages are read.
struct Listing<'a> {
    tables: &'a Tables,
    namespace: &'a str,
    filter: &'a DeviceFilter<'a>,
}

impl Listing<'_> {
    /// Scans `chunks` for the first `limit` matching devices after `after`.
    fn first(&self, chunks: &[Arc<Chunk>], after: &str, limit: usize) -> Vec<DeviceView> {
        let mut page = BinaryHeap::new();
        let rows = chunks.iter().flat_map(|chunk| chunk.iter().flatten());
        for row in rows.filter(|row| row.device.as_str() > after) {
            let last = page.peek().filter(|_| page.len() >= limit);
            if last.is_some_and(|last: &ById<'_>| row.device >= last.0.device) || !self.contains(row) {
                continue;
            }
            if last.is_some() {
                page.pop();
            }
            page.push(ById(row));
        }
        page.into_sorted_vec().into_iter().map(|ById(row)| view_of(row)).collect()
    }

    fn contains(&self, row: &Row) -> bool {
        row.class.namespace == self.namespace && matches(row, self.filter)
    }

    /// Looks up `ids` in order and returns the devices that match the listing.
    fn views(&self, ids: &[CompactString]) -> impl Iterator<Item = DeviceView> {
        let view = move |row: &Row| self.contains(row).then(|| view_of(row));
        ids.iter().filter_map(move |id| self.tables.read(self.namespace, id, view).flatten())
    }

    /// Returns the page if the listing is restricted to a small group.
    fn of_small_group(&self, after: &str, limit: usize) -> Option<Vec<DeviceView>> {
        let (_, mut ids) = self.tables.small_group(self.namespace, self.filter.group?, |_| true)?;
        ids.retain(|id| id.as_str() > after);
        ids.sort_unstable();
        Some(self.views(&ids).take(limit).collect())
    }

    /// Fills a page from the read-ahead ids. If they run out, also returns the id after which the
    /// rest of the page must be found by scanning.
    fn read_ahead(&self, after: &str, limit: usize) -> (Vec<DeviceView>, Option<CompactString>) {
        let (mut page, mut after) = (Vec::new(), CompactString::from(after));
        while page.len() < limit {
            let Some(ids) = self.tables.ahead.next(self.namespace, &after, limit) else {
                return (page, Some(after));
            };
            let Some(last) = ids.last() else { break };
            after = last.clone();
            page.extend(self.views(&ids).take(limit - page.len()));
        }
        (page, None)
    }

    /// Estimates from a sample whether enough devices follow `after` to justify reading ahead.
    fn is_long(&self, chunks: &[Arc<Chunk>], after: &str, limit: usize) -> bool {
        let sample = chunks.iter().step_by(LIST_SAMPLE).flat_map(|chunk| chunk.iter().flatten());
        let found = sample.filter(|row| row.device.as_str() > after && self.contains(row)).count();
        found * LIST_SAMPLE > limit.saturating_mul(LIST_AHEAD_SHARE)
    }

    /// Reads ahead the namespace's next ids after `after`. They are unfiltered, so listings with
    /// any filter can use them.
    fn ahead_of(&self, after: &str) {
        let share = self.tables.devices.load(Relaxed) as usize / LIST_AHEAD_SHARE;
        let Some(number) = self.tables.ahead.begin(self.namespace, after, 2 * share + LIST_SAMPLE) else {
            return;
        };
        let chunks = self.tables.chunks();
        let mut sample: Vec<_> = self.ids_in(chunks.iter().step_by(LIST_SAMPLE), after).collect();
        sample.sort_unstable();
        let end = sample.get(share / LIST_SAMPLE).copied().cloned();
        let is_within = |id: &&CompactString| end.as_ref().is_none_or(|end| *id <= end);
        let ids = self.ids_in(chunks.iter(), after).filter(is_within).cloned().collect();
        self.tables.ahead.complete(number, ids, end);
    }

    /// Returns the namespace's ids greater than `after`, in arbitrary order.
    fn ids_in<'c>(
        &self,
        chunks: impl Iterator<Item = &'c Arc<Chunk>>,
        after: &str,
    ) -> impl Iterator<Item = &'c CompactString> {
        let rows = chunks.flat_map(|chunk| chunk.iter().flatten());
        let is_after = move |row: &&Row| row.class.namespace == self.namespace && row.device.as_str() > after;
        rows.filter(is_after).map(|row| &row.device)
    }
}

pub(super) fn view_of(row: &Row) -> DeviceView {
    DeviceView {
        key: DeviceKey { namespace: row.class.namespace.clone(), device: row.device.clone() },
        profile: Arc::clone(&row.class.profile),
        enabled: row.class.enabled,
        session: row.valid_session(),
        owner: row.owner().away_since(row.unused_since().unwrap_or_default()),
        last_end: row.last_end(),
        last_epoch: row.epoch,
        is_dismissed: row.class.is_dismissed,
        away_since: row.away_since().filter(|at| at.0 != 0),
    }
}

fn route_of(row: &Row) -> Route {
    if !row.class.enabled {
        return Route::Disabled { profile: Arc::clone(&row.class.profile) };
    }
    match row.valid_session() {
        Some(session) => Route::Held { session, profile: Arc::clone(&row.class.profile) },
        None => Route::NotConnected,
    }
}

fn matches(row: &Row, filter: &DeviceFilter<'_>) -> bool {
    let holder = row.class.valid_holder();
    let profile = &row.class.profile;
    (!filter.connected_only || holder.is_some())
        && (!filter.disconnected_only || holder.is_none())
        && filter.node.is_none_or(|node| holder.is_some_and(|holder| holder.node == node))
        && filter.group.is_none_or(|group| profile.belongs_to(group))
        && profile.carries(filter.labels.iter().copied())
        && contains(&row.device, filter.id_contains)
}

/// Returns whether `text` contains `part`, ignoring case.
fn contains(text: &str, part: &str) -> bool {
    if !part.is_ascii() {
        return text.to_lowercase().contains(&part.to_lowercase());
    }
    let part = part.as_bytes();
    part.is_empty() || text.as_bytes().windows(part.len()).any(|window| window.eq_ignore_ascii_case(part))
}

/// Orders rows by device id.
struct ById<'a>(&'a Row);

impl Ord for ById<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.device.cmp(&other.0.device)
    }
}

impl PartialOrd for ById<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ById<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ById<'_> {}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, ops::Bound};

    use super::*;
    use crate::{
        model::{
            ids::{AttachNumber, Epoch, InstanceId, UnixMillis},
            profile::Profile,
            record::RecordOwner,
        },
        view::writer::{RowContent, Writer},
    };

    const DEVICES: usize = 20_000;
    const PAGE: usize = 97;

    /// A table and its expected contents: the kind of each device, which determines its group and a
    /// label.
    struct Rows {
        writer: Writer,
        kinds: BTreeMap<String, &'static str>,
    }

    impl Rows {
        fn create(&mut self, number: usize) {
            let kind = if number.is_multiple_of(3) { "third" } else { "other" };
            let key = DeviceKey::new("", &id(number));
            let content = RowContent {
                epoch: Epoch(1),
                instance: InstanceId(1),
                attach_number: AttachNumber(1),
                profile: Arc::new(Profile::new([kind], [("kind", kind)], ["echo"], 1)),
                owner: RecordOwner::Device { away_since: UnixMillis(1) },
                holder: None,
                is_dismissed: false,
                last_end: None,
            };
            let entry = self.writer.find(&key);
            self.writer.put(entry, &key, content);
            self.kinds.insert(id(number), kind);
        }

        fn delete(&mut self, number: usize) {
            let entry = self.writer.find(&DeviceKey::new("", &id(number)));
            self.writer.remove(entry);
            self.kinds.remove(&id(number));
        }

        fn page(&self, is_listed: impl Fn(&str) -> bool, after: Option<&str>) -> Vec<String> {
            let lower_bound = after.map_or(Bound::Unbounded, Bound::Excluded);
            let rest = self.kinds.range::<str, _>((lower_bound, Bound::Unbounded));
            rest.filter(|(_, kind)| is_listed(kind)).take(PAGE).map(|(id, _)| id.clone()).collect()
        }
    }

    fn id(number: usize) -> String {
        format!("{number:06}")
    }

    /// Reads all pages while devices are created and removed. Returns the number of pages, and how
    /// many came from the read-ahead.
    fn read_all(filter: &DeviceFilter<'_>, is_listed: impl Fn(&str) -> bool) -> (usize, usize) {
        let mut rows = Rows { writer: Writer::new(), kinds: BTreeMap::new() };
        let view = RegistryView::over(Arc::clone(rows.writer.tables()));
        (0..DEVICES).for_each(|number| rows.create(2 * number));
        let (mut after, mut pages, mut ahead): (Option<String>, usize, usize) = (None, 0, 0);
        loop {
            let found = view.devices_after("", after.as_deref(), filter, PAGE);
            let found: Vec<_> = found.into_iter().map(|device| device.key.device.to_string()).collect();
            assert_eq!(found, rows.page(&is_listed, after.as_deref()), "wrong page after {after:?}");
            let Some(last) = found.last() else { return (pages, ahead) };
            let number: usize = last.parse().unwrap();
            if number < 2 * DEVICES - 100 {
                // Create one device after the last id of the page and one before it, and delete a
                // device from the next page.
                rows.create(number + 7);
                rows.create(number.saturating_sub(9) | 1);
                rows.delete(number + 12 + number % 2);
            }
            pages += 1;
            ahead += usize::from(view.tables.load().ahead.next("default", last, 1).is_some());
            after = Some(last.clone());
        }
    }

    #[test]
    fn long_listings_use_read_ahead_and_return_current_devices() {
        let (pages, ahead) = read_all(&DeviceFilter::default(), |_| true);
        assert!(ahead > pages / 3, "only {ahead} of {pages} pages were read ahead");
        let labels = DeviceFilter { labels: vec![("kind", "third")], ..DeviceFilter::default() };
        let (pages, ahead) = read_all(&labels, |kind| kind == "third");
        assert!(ahead > pages / 3, "only {ahead} of {pages} pages were read ahead");
        let group = DeviceFilter { group: Some("third"), ..DeviceFilter::default() };
        let (_, ahead) = read_all(&group, |kind| kind == "third");
        assert_eq!(ahead, 0, "small group should use its index instead of read-ahead");
    }
}
