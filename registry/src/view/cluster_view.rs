//! An immutable copy of the cluster and node records for readers, replaced as a whole on every
//! change.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;

use super::{holder::Holder, views::NodeView};
use crate::model::{ids::NodeId, state::Cluster};

/// A node and its current or most recent incarnation.
#[derive(Debug, Clone)]
pub(crate) struct ClusterNode {
    pub(crate) view: Arc<NodeView>,
    /// Empty if the node has no zone.
    pub(crate) zone: CompactString,
    pub(crate) holder: Option<Arc<Holder>>,
}

#[derive(Debug, Default)]
pub(crate) struct ClusterView {
    /// `None` until the cluster has been founded.
    pub(crate) cluster: Option<Cluster>,
    /// Whether any node is draining. Lets the call path skip the per-node check in the common case.
    pub(crate) draining: bool,
    pub(crate) nodes: BTreeMap<NodeId, ClusterNode>,
    pub(crate) names: BTreeMap<CompactString, NodeId>,
}
