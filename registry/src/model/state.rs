//! The replicated state, which results from applying the log's commands in order.

use std::{collections::BTreeMap, sync::Arc};

use compact_str::CompactString;

use super::{
    admission::Admissions,
    event::{BatchOutcome, Event},
    feature_level::FeatureLevel,
    ids::{BatchNumber, ClusterId, LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis},
    node::Addresses,
    policy::Settings,
    refusal::CommandRefusal,
    response::Response,
};
use crate::{
    commands::{Command, NodeDownReason},
    view::{
        NodeView, RegistryView,
        cluster_view::{ClusterNode, ClusterView},
        holder::Holder,
        writer::Writer,
    },
};

/// The result of applying an entry.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Applied {
    /// Returned to the proposer.
    pub response: Response,
    /// Delivered in order to local observers and watchers.
    pub events: Vec<Event>,
}

impl Applied {
    /// Creates a successful result with the given events.
    pub(crate) fn with(events: Vec<Event>) -> Self {
        Self { events, ..Self::default() }
    }
}

impl From<Response> for Applied {
    fn from(response: Response) -> Self {
        Self { response, events: Vec::new() }
    }
}

/// The cluster-wide record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Cluster {
    pub(crate) id: ClusterId,
    /// The key that signs resume tokens.
    pub(crate) token_key: [u8; 32],
    /// An offset added to every epoch.
    pub(crate) epoch_base: u64,
    /// An offset added to every device command id, in addition to `epoch_base`.
    pub(crate) command_id_base: u64,
    /// The id for the next admitted node.
    pub(crate) next_node: NodeId,
    pub(crate) feature_level: FeatureLevel,
    pub(crate) settings: Settings,
    pub(crate) admissions: Admissions,
}

/// A node's record.
#[derive(Debug, Clone)]
pub(crate) struct Node {
    pub(crate) view: NodeView,
    /// Empty if the node has no zone.
    pub(crate) zone: CompactString,
    pub(crate) registration: RegistrationCounter,
    /// The current or most recent incarnation, or `None` if the node has never been up.
    pub(crate) holder: Option<Arc<Holder>>,
    /// The outcome of this incarnation's last batch, kept to deduplicate retries.
    pub(crate) last_batch: Option<BatchOutcome>,
}

impl Node {
    /// Returns the number of this incarnation's last batch, or 0 if there was none.
    pub(crate) fn batch_number(&self) -> BatchNumber {
        self.last_batch.as_ref().map_or(BatchNumber(0), |outcome| outcome.number)
    }

    /// Ends the incarnation and all of its sessions. Returns `None` if the node was already down.
    pub(crate) fn end_incarnation(
        &mut self,
        at: UnixMillis,
        reason: Option<NodeDownReason>,
    ) -> Option<Event> {
        let was_up = std::mem::replace(&mut self.view.up, false);
        let holder = self.holder.as_ref()?;
        let sessions = holder.sessions();
        let stopped = reason == Some(NodeDownReason::Stopped);
        holder.end(at, stopped || self.view.draining);
        let (node, incarnation) = (holder.node, holder.incarnation);
        was_up.then_some(Event::NodeDown { node, incarnation, sessions, at, stopped })
    }
}

/// One replica of the replicated state.
///
/// A single thread applies entries in log order, while any number of threads read through
/// [`RegistryView`]. Applying is deterministic: the same entries produce the same state, responses
/// and events on every replica.
#[derive(Debug)]
pub struct State {
    view: RegistryView,
    pub(crate) writer: Writer,
    pub(crate) cluster: Option<Cluster>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
}

impl Default for State {
    fn default() -> Self {
        Self::new()
    }
}

impl State {
    /// Creates the empty state that precedes the first entry.
    pub fn new() -> Self {
        let writer = Writer::new();
        let view = RegistryView::over(Arc::clone(writer.tables()));
        Self { view, writer, cluster: None, nodes: BTreeMap::new() }
    }

    /// Applies the command of the entry at `index`. Each entry must be applied once, in log order.
    /// A rejection is returned as a normal response.
    ///
    /// Readers may observe an entry partially applied. All of its effects are visible once
    /// [`RegistryView::applied_index`] has reached `index`.
    pub fn apply(&mut self, index: LogIndex, command: &Command) -> Applied {
        let tables = Arc::clone(self.writer.tables());
        let _entry = tables.begin_entry();
        let applied = command.apply(self, index).unwrap_or_else(|refusal| Response::Refused(refusal).into());
        self.advance(index);
        applied
    }

    /// Advances the applied index past an entry without a command, such as a blank or membership
    /// entry.
    pub fn advance(&mut self, index: LogIndex) {
        self.writer.tables().publish_applied(index);
    }

    /// Returns the outcome of the last batch of each node's current incarnation.
    pub fn last_batches(&self) -> impl Iterator<Item = BatchOutcome> {
        self.nodes.values().filter_map(|node| node.last_batch.clone())
    }

    pub fn applied_index(&self) -> LogIndex {
        self.writer.tables().applied()
    }

    /// Returns a handle for concurrent reads, which remains valid across [`Self::install`].
    pub fn view(&self) -> RegistryView {
        self.view.clone()
    }

    /// Replaces this state with one restored from a snapshot. All handles from [`Self::view`]
    /// switch atomically.
    ///
    /// Freeing the old rows takes tens of milliseconds per million.
    pub fn install(&mut self, restored: State) {
        self.view.replace(Arc::clone(restored.writer.tables()));
        self.writer = restored.writer;
        self.cluster = restored.cluster;
        self.nodes = restored.nodes;
    }

    /// Returns the cluster record, or a refusal if the cluster has not been founded.
    pub(crate) fn founded(&mut self) -> Result<&mut Cluster, CommandRefusal> {
        self.cluster.as_mut().ok_or(CommandRefusal::NotFounded)
    }

    /// Returns a node's record, or a refusal if the node is not a member.
    pub(crate) fn node_mut(&mut self, node: NodeId) -> Result<&mut Node, CommandRefusal> {
        self.founded()?;
        self.nodes.get_mut(&node).ok_or(CommandRefusal::UnknownNode(node))
    }

    /// Adds a record for a newly admitted node, which starts out as down.
    pub(crate) fn add_node(
        &mut self,
        id: NodeId,
        name: &str,
        storage: StorageId,
        addresses: &Addresses,
        feature_level: FeatureLevel,
    ) -> Event {
        let view = NodeView {
            id,
            name: name.into(),
            storage,
            addresses: addresses.clone(),
            version: Default::default(),
            incarnation: Default::default(),
            boot: Default::default(),
            up: false,
            draining: false,
            min_log_position: None,
            promotion: Default::default(),
            feature_level,
        };
        let node = Node {
            view,
            zone: CompactString::default(),
            registration: RegistrationCounter(0),
            holder: None,
            last_batch: None,
        };
        self.nodes.insert(id, node);
        Event::NodeAdmitted { node: id }
    }

    /// Publishes the current cluster and node records to readers. Must be called after every change
    /// to them.
    pub(crate) fn publish_cluster(&self) {
        let node = |node: &Node| ClusterNode {
            view: Arc::new(node.view.clone()),
            zone: node.zone.clone(),
            holder: node.holder.clone(),
        };
        self.writer.tables().publish_cluster(ClusterView {
            cluster: self.cluster.clone(),
            draining: self.nodes.values().any(|node| node.view.draining),
            nodes: self.nodes.iter().map(|(id, record)| (*id, node(record))).collect(),
            names: self.nodes.iter().map(|(id, record)| (record.view.name.clone(), *id)).collect(),
        });
    }
}
