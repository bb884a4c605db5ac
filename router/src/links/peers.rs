//! The set of peers, which a background task keeps in sync with the registry.

use std::sync::{
    Arc, Weak,
    atomic::{AtomicU64, Ordering},
};

use futures::{FutureExt, future::join_all};
use parking_lot::RwLock;
use rollcall_registry::{Registrar, model::ids::NodeId, rng::SeededMap};
use rollcall_transport::critical_task;
use tokio::sync::Notify;

use super::{
    dialer::{Dialer, Target},
    inbound::InboundLink,
    peer::Peer,
    relay::Detour,
};
use crate::{context::RouterContext, limits};

pub(crate) struct Peers<R> {
    registry: Arc<R>,
    context: Arc<RouterContext>,
    table: RwLock<SeededMap<NodeId, Arc<Peer>>>,
    /// Peers that were removed or changed their address. Each stays listed while calls still refer
    /// to it, so that those calls can receive late results.
    previous: RwLock<Vec<Weak<Peer>>>,
    /// The links that peers have opened.
    inbound: RwLock<Vec<Weak<InboundLink>>>,
    /// See [`Self::near_nodes`].
    near_nodes: AtomicU64,
}

impl<R: Registrar> Peers<R> {
    pub(crate) fn new(registry: Arc<R>, context: Arc<RouterContext>) -> Self {
        let (table, previous) = (RwLock::default(), RwLock::default());
        Self { registry, context, table, previous, inbound: RwLock::default(), near_nodes: AtomicU64::new(0) }
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<Arc<Peer>> {
        self.table.read().get(&node).cloned()
    }

    /// Resolves once every peer has read the calls that were sent to it so far.
    pub(crate) fn caught_up(&self) -> impl Future<Output = ()> + use<R> {
        let table = self.table.read();
        join_all(table.values().flat_map(|peer| &peer.links).filter_map(|link| link.caught_up())).map(drop)
    }

    /// Returns the number of peers with at least one link up.
    pub(crate) fn up(&self) -> usize {
        self.table.read().values().filter(|peer| peer.is_up()).count()
    }

    /// Returns the number of reachable nodes in this node's zone, including this node, as of the
    /// last `review`. Returns 0 if this node has no zone.
    pub(crate) fn near_nodes(&self) -> u64 {
        self.near_nodes.load(Ordering::Relaxed)
    }

    /// Returns all peers, including replaced ones that still have pending calls and may therefore
    /// receive late results.
    pub(crate) fn all(&self) -> Vec<Arc<Peer>> {
        let mut peers: Vec<_> = self.table.read().values().cloned().collect();
        peers.extend(self.previous.read().iter().filter_map(Weak::upgrade));
        peers
    }

    /// Adds a link that a peer has opened, and forgets those that have ended.
    pub(super) fn add_inbound(&self, link: &Arc<InboundLink>) {
        let mut inbound = self.inbound.write();
        inbound.retain(|link| link.strong_count() > 0);
        inbound.push(Arc::downgrade(link));
    }

    /// Returns `true` if a link has yet to deliver a call or a result, which would be lost if this node
    /// stopped.
    pub(crate) fn is_delivering(&self) -> bool {
        self.inbound.read().iter().filter_map(Weak::upgrade).any(|link| link.is_delivering())
            || self.all().iter().flat_map(|peer| &peer.links).any(|link| link.is_delivering())
    }

    /// Returns the peers that have orphaned calls.
    pub(crate) fn all_with_orphans(&self) -> Vec<Arc<Peer>> {
        let has_orphans = |peer: &&Arc<Peer>| peer.links.iter().any(|link| link.has_orphans());
        self.all().iter().filter(has_orphans).cloned().collect()
    }

    /// Returns the number of orphaned calls on all links.
    pub(crate) fn orphaned_calls(&self) -> usize {
        let links = |peer: &Arc<Peer>| peer.links.iter().map(|link| link.orphaned_calls()).sum::<usize>();
        self.all().iter().map(links).sum()
    }

    /// Reconciles the peers with the registry: dials new nodes and changed addresses, and drops
    /// removed nodes.
    fn review(self: &Arc<Self>) {
        let me = self.registry.node();
        if me == NodeId(0) {
            // Without a node ID, this node would mistake its own registry entry for a peer.
            return;
        }
        let (nodes, zone) = (self.registry.view().nodes(), self.registry.view().zone_of(me));
        let mut near_nodes = u64::from(!zone.is_empty());
        let wanted = nodes.iter().filter(|node| node.id != me && !node.addresses.peer.is_empty());
        let mut fresh: SeededMap<NodeId, Arc<Peer>> = SeededMap::default();
        for node in wanted {
            let known = self.get(node.id).filter(|peer| peer.address == node.addresses.peer);
            let peer = known.unwrap_or_else(|| {
                Arc::new(self.dial(Peer::new(
                    me,
                    node.id,
                    node.name.clone(),
                    node.addresses.peer.clone(),
                    &self.context.config,
                )))
            });
            let up = peer.direct_links().iter().filter(|link| link.is_up()).count();
            self.context.metrics.link_up(&peer.name, up, peer.view().round_trip);
            let is_near = !zone.is_empty() && self.registry.view().zone_of(node.id) == zone;
            peer.near.store(is_near, Ordering::Relaxed);
            near_nodes += u64::from(is_near && up > 0);
            fresh.insert(node.id, peer);
        }
        self.near_nodes.store(near_nodes, Ordering::Relaxed);
        let names: Vec<_> = fresh.values().map(|peer| peer.name.clone()).collect();
        let moved = |peer: &&Arc<Peer>| fresh.get(&peer.id).is_none_or(|known| !Arc::ptr_eq(known, peer));
        let moved: Vec<_> = self.table.read().values().filter(moved).map(Arc::downgrade).collect();
        {
            let mut previous = self.previous.write();
            previous.retain(|peer| peer.strong_count() > 0);
            previous.extend(moved);
        }
        let previous = std::mem::replace(&mut *self.table.write(), fresh);
        for gone in previous.values().filter(|peer| !names.contains(&peer.name)) {
            self.context.metrics.link_gone(&gone.name);
        }
    }

    fn dial(self: &Arc<Self>, mut peer: Peer) -> Peer {
        self.context.metrics.peer_known(&peer.name);
        for (index, link) in peer.links.iter().enumerate() {
            let is_detour = index == peer.direct_links().len();
            let dialer = Dialer {
                registry: Arc::clone(&self.registry),
                context: Arc::clone(&self.context),
                link: Arc::clone(link),
                redial: Arc::clone(&peer.redial),
                target: Target::of(&peer),
                detour: is_detour.then(|| Detour { peers: Arc::downgrade(self), to: peer.id }),
            };
            peer.dialers.push(tokio::spawn(critical_task(dialer.run())).abort_handle());
        }
        peer
    }

    fn redial(&self) {
        self.table.read().values().for_each(|peer| peer.redial.notify_waiters());
    }
}

/// Keeps `peers` in sync with the registry until they are dropped. Runs periodically and whenever
/// `nodes` signals that a node has changed.
pub(crate) async fn follow<R: Registrar>(peers: Weak<Peers<R>>, nodes: Arc<Notify>) {
    loop {
        {
            let Some(peers) = peers.upgrade() else { return };
            peers.review();
        }
        if tokio::time::timeout(limits::PEER_REVIEW, nodes.notified()).await.is_ok()
            && let Some(peers) = peers.upgrade()
        {
            peers.redial();
        }
    }
}
