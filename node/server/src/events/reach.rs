//! Tracks which version of this node's interest list (the filters of its subscribers) each other
//! node has acknowledged.

use std::collections::HashMap;

use rollcall_registry::model::ids::NodeId;

/// The acknowledgement state of another node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Acknowledged {
    /// The node has acknowledged this version. Versions start at 1, so 0 means none.
    Knows(u64),
    Unreachable,
}

/// The state of every other node that is up.
#[derive(Debug, Default)]
pub(super) struct ReachedNodes(HashMap<NodeId, Acknowledged>);

impl ReachedNodes {
    pub(super) fn set(&mut self, node: NodeId, reach: Acknowledged) {
        self.0.insert(node, reach);
    }

    pub(super) fn remove(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub(super) fn get(&self, node: NodeId) -> Option<Acknowledged> {
        self.0.get(&node).copied()
    }

    pub(super) fn are_all_reachable(&self) -> bool {
        self.0.values().all(|reach| *reach != Acknowledged::Unreachable)
    }

    /// Returns whether every reachable node has acknowledged at least `version`.
    pub(super) fn know(&self, version: u64) -> bool {
        self.0.values().all(|reach| match reach {
            Acknowledged::Knows(known) => *known >= version,
            Acknowledged::Unreachable => true,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subscription_waits_only_for_reachable_nodes() {
        let mut nodes = ReachedNodes::default();
        assert!(nodes.know(1), "node without peers should not wait");
        nodes.set(NodeId(2), Acknowledged::Knows(0));
        nodes.set(NodeId(3), Acknowledged::Knows(1));
        assert!(!nodes.know(1));
        nodes.set(NodeId(2), Acknowledged::Unreachable);
        assert!(nodes.know(1) && !nodes.know(2));
        nodes.remove(NodeId(3));
        assert!(nodes.know(2));
    }
}
