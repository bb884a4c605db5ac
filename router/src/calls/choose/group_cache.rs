//! Caches a group's candidate nodes so that a burst of calls needs only one registry lookup.

use compact_str::CompactString;
use rollcall_registry::model::ids::{LogIndex, NodeId};
use tokio::time::Instant;

use crate::{
    limits::GROUP_CACHE_TTL,
    model::{group_query::GroupQuery, outcome::Failure},
    placement::nodes::Holder,
};

/// The nodes that hold matching devices of a group.
#[derive(Debug)]
pub(super) struct GroupNodes {
    /// Total capacity of the matching local devices, or `None` if there are none.
    pub(super) own: Option<u64>,
    /// Reachable peers that hold matching devices.
    pub(super) others: Vec<Holder>,
    /// Number of reachable peers, whether or not they hold matching devices.
    pub(super) peers_up: usize,
}

impl GroupNodes {
    /// Adds a call sent to `node` to that node's cached load.
    pub(super) fn sent(&mut self, node: NodeId) {
        if let Some(holder) = self.others.iter_mut().find(|holder| holder.node == node) {
            holder.load += 1;
        }
    }
}

/// A single-entry cache of the most recent group lookup.
///
/// Share it only between first attempts, because later attempts skip nodes.
#[derive(Debug, Default)]
pub(in crate::calls) struct GroupCache(Option<Entry>);

#[derive(Debug)]
struct Entry {
    nodes: GroupNodes,
    /// The registry's applied index before the lookup. The entry is invalid at any other index.
    index: LogIndex,
    at: Instant,
    /// The cache key: namespace, group and action. Empty for a query with labels, which is never
    /// served from the cache.
    names: [CompactString; 3],
}

impl GroupCache {
    /// Returns the cached nodes for `query`, calling `find` on a cache miss.
    ///
    /// # Errors
    /// Propagates the error from `find`.
    pub(super) fn get_or_find(
        &mut self,
        query: GroupQuery<'_>,
        index: LogIndex,
        now: Instant,
        find: impl FnOnce() -> Result<GroupNodes, Failure>,
    ) -> Result<&mut GroupNodes, Failure> {
        let names = [query.namespace, query.group, query.action];
        let is_known = |entry: &Entry| {
            entry.index == index
                && now.saturating_duration_since(entry.at) < GROUP_CACHE_TTL
                && entry.names == names
                && query.labels.is_empty()
        };
        if !self.0.as_ref().is_some_and(is_known) {
            self.0 = None;
        }
        let entry = match &mut self.0 {
            Some(entry) => entry,
            none => {
                let names = if query.labels.is_empty() { names } else { [""; 3] };
                none.insert(Entry { nodes: find()?, index, at: now, names: names.map(CompactString::from) })
            }
        };
        Ok(&mut entry.nodes)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::placement::nodes::Overload;

    #[test]
    fn cache_hit_requires_fresh_entry_with_same_query_and_index() {
        let (mut cache, now, mut lookups) = (GroupCache::default(), Instant::now(), 0);
        let request = crate::Call::new("g", "a", "");
        let query = request.query(&[]);
        let labelled = GroupQuery { labels: &[("site", "hz1")], ..query };
        // Sends a call to the only node and returns that node's load before the call.
        let mut call = |query, index, after| {
            let nodes = cache.get_or_find(query, LogIndex(index), now + after, || {
                lookups += 1;
                let (node, pressed) = (NodeId(2), Overload::No);
                let others = vec![Holder { node, capacity: 8, load: 0, pressed, is_near: false }];
                Ok(GroupNodes { own: None, others, peers_up: 1 })
            });
            let nodes = nodes.expect("group lookup should succeed");
            nodes.sent(NodeId(2));
            nodes.others[0].load - 1
        };
        let soon = Duration::ZERO;
        assert_eq!([call(query, 7, soon), call(query, 7, soon), call(query, 7, soon)], [0, 1, 2]);
        assert_eq!([call(query, 8, soon), call(query, 8, GROUP_CACHE_TTL)], [0, 0]);
        assert_eq!(call(GroupQuery { action: "b", ..query }, 8, GROUP_CACHE_TTL), 0);
        assert_eq!([call(labelled, 8, soon), call(labelled, 8, soon), call(query, 8, soon)], [0, 0, 0]);
        assert_eq!(lookups, 7);
    }
}
