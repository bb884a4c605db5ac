//! Keeps the next results of long sorted or filtered listings.
//!
//! Such a page needs a scan of all devices on every node, so a scan for each page would make a complete
//! listing quadratic. From the second page on, a search therefore finds a fixed share of the fleet, and the
//! following pages are cut from that. Only the order is kept: each page reads its devices again.

use std::{collections::VecDeque, sync::Arc};

use parking_lot::Mutex;
use rollcall_proto::api::ListDevicesRequest;
use rollcall_registry::model::ids::LogIndex;
use tokio::time::Instant;

use crate::limits::{SEARCH_CACHE_AGE, SEARCHES_CACHED};

/// A device's position in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Position {
    pub(super) sort_key: String,
    pub(super) device_id: String,
}

/// The results of one search.
#[derive(Debug)]
pub(super) struct Search {
    /// See [`query_of`].
    pub(super) query: ListDevicesRequest,
    /// The sort key after which the search began.
    pub(super) after: String,
    pub(super) found: Vec<Position>,
    /// Whether no further device matched.
    pub(super) is_complete: bool,
    /// The applied index before the search.
    pub(super) index: LogIndex,
    pub(super) at: Instant,
}

/// Returns the fields of `request` that determine the matches and their order.
pub(super) fn query_of(request: &ListDevicesRequest) -> ListDevicesRequest {
    ListDevicesRequest {
        page_size: 0,
        page_token: String::new(),
        consistency: 0,
        min_index: 0,
        ..request.clone()
    }
}

impl Search {
    /// Returns the `limit` positions after the sort key `after`, or fewer at the end of the listing. Returns
    /// `None` if the search does not cover them.
    pub(super) fn page(&self, after: &str, limit: usize) -> Option<Vec<Position>> {
        let follows = |key: &str, other: &str| if self.query.descending { key < other } else { key > other };
        let rest = &self.found[self.found.partition_point(|it| !follows(&it.sort_key, after))..];
        let is_covered = !follows(&self.after, after) && (self.is_complete || rest.len() >= limit);
        is_covered.then(|| rest.iter().take(limit).cloned().collect())
    }
}

/// The most recent searches. Clones share them.
#[derive(Debug, Clone, Default)]
pub(super) struct SearchCache(Arc<Mutex<VecDeque<Search>>>);

impl SearchCache {
    /// Returns a [page](Search::page) of a search for `query` that reflects `index`.
    pub(super) fn page(
        &self,
        query: &ListDevicesRequest,
        after: &str,
        limit: usize,
        index: LogIndex,
        now: Instant,
    ) -> Option<Vec<Position>> {
        let mut searches = self.0.lock();
        searches.retain(|search| now < search.at + SEARCH_CACHE_AGE);
        let usable = searches.iter().rev().filter(|search| search.query == *query && search.index >= index);
        usable.filter_map(|search| search.page(after, limit)).next()
    }

    pub(super) fn insert(&self, search: Search) {
        let mut searches = self.0.lock();
        if searches.len() == SEARCHES_CACHED {
            searches.pop_front();
        }
        searches.push_back(search);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a search that began after the first letter, and found the others.
    fn search(letters: &str, descending: bool, is_complete: bool) -> Search {
        let position = |key: char| Position { sort_key: key.into(), device_id: key.into() };
        Search {
            query: ListDevicesRequest { descending, ..Default::default() },
            after: letters[..1].to_owned(),
            found: letters.chars().skip(1).map(position).collect(),
            is_complete,
            index: LogIndex(7),
            at: Instant::now(),
        }
    }

    fn page(search: &Search, after: &str) -> Option<String> {
        Some(search.page(after, 2)?.into_iter().map(|it| it.device_id).collect())
    }

    #[test]
    fn page_is_served_only_from_within_the_search() {
        let partial = search("bcegi", false, false);
        let pages = ["a", "b", "d", "e", "g"].map(|after| page(&partial, after));
        assert_eq!(pages.each_ref().map(Option::as_deref), [None, Some("ce"), Some("eg"), Some("gi"), None]);
        let complete = search("igecb", true, true);
        let pages = ["j", "i", "c", "a"].map(|after| page(&complete, after));
        assert_eq!(pages.each_ref().map(Option::as_deref), [None, Some("ge"), Some("b"), Some("")]);
    }

    #[test]
    fn search_serves_only_its_own_query_while_it_is_fresh() {
        let (cache, search) = (SearchCache::default(), search("abc", false, true));
        let (query, at) = (search.query.clone(), search.at);
        cache.insert(search);
        let other = ListDevicesRequest { namespace: "other".into(), ..query.clone() };
        assert!(cache.page(&query, "a", 2, LogIndex(7), at).is_some());
        assert!(cache.page(&other, "a", 2, LogIndex(7), at).is_none());
        assert!(cache.page(&query, "a", 2, LogIndex(8), at).is_none());
        assert!(cache.page(&query, "a", 2, LogIndex(7), at + SEARCH_CACHE_AGE).is_none());
    }
}
