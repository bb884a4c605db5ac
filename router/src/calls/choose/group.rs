//! Target selection for calls to any device of a group.
//!
//! This module collects the candidate nodes and limits the number of attempts. `placement::nodes`
//! chooses among the candidates, and the chosen node picks the device. Only the last attempt may
//! queue.

use rollcall_registry::{
    Registrar,
    model::ids::NodeId,
    rng,
    view::{GroupHolder, GroupMatch},
};
use tokio::time::Instant;

use super::{
    Search, Target,
    group_cache::{GroupCache, GroupNodes},
};
use crate::{
    calls::engine::Engine,
    limits,
    links::outbound::unreachable,
    model::{
        call::Call,
        delivery::Queueing,
        group_query::GroupQuery,
        outcome::{Failure, Reason},
    },
    placement::nodes::{self, Holder, LocalDevices, Overload, Placement, PlacementInput},
};

impl<R: Registrar> Engine<R> {
    /// Picks the node for the next attempt of a group call.
    pub(super) fn by_load(
        &self,
        call: &Call,
        search: &mut Search,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<Target, Failure> {
        if search.allowed == 0 {
            search.allowed = self.allowed_attempts();
        }
        // The first `STALE_ROUTE` failure does not count as an attempt. This matches the single
        // redirect that a call to a named device gets.
        let made = search.tried.len() as u32 + search.moves.saturating_sub(1);
        if made >= search.allowed {
            return Err(no_device());
        }
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let (node, alone) = self.choose_node(call.query(&labels), &search.tried, cache, now)?;
        let last = alone || made + 1 == search.allowed;
        let queueing = if last { Queueing::Allowed } else { Queueing::Forbidden };
        Ok(Target { node, session: None, queueing, last })
    }

    /// Picks a node that is not in `tried`. The returned flag is `true` if it is the only
    /// candidate.
    fn choose_node(
        &self,
        query: GroupQuery<'_>,
        tried: &[NodeId],
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<(NodeId, bool), Failure> {
        let index = self.registry.view().applied_index();
        let nodes = cache.get_or_find(query, index, now, || self.find(query, tried))?;
        let own = nodes.own.map(|capacity| {
            let has_room = self.sessions.table.entries.groups.has_room(query);
            LocalDevices { capacity, has_room }
        });
        let holders = &nodes.others[..];
        let input = PlacementInput {
            own,
            holders,
            nodes: nodes.peers_up as u64 + 1,
            near_nodes: self.peers.near_nodes(),
            again: !tried.is_empty(),
        };
        match nodes::choose(input, self.draws.next(), rng::random()) {
            Placement::Here => Ok((self.registry.node(), holders.is_empty())),
            Placement::There(node) => {
                let alone = holders.len() == 1 && own.is_none();
                nodes.sent(node);
                Ok((node, alone))
            }
            Placement::Nowhere => Err(unreachable()),
        }
    }

    /// Looks up the nodes that hold matching devices, excluding those in `tried`.
    fn find(&self, query: GroupQuery<'_>, tried: &[NodeId]) -> Result<GroupNodes, Failure> {
        let me = self.registry.node();
        let peers_up = self.peers.up();
        // With no peers up, the local live table is as accurate as the registry, so skip the
        // lookup.
        if peers_up == 0 && !tried.contains(&me) && self.sessions.table.entries.groups.has_room(query) {
            return Ok(GroupNodes { own: Some(1), others: Vec::new(), peers_up });
        }
        let found = self.holders(query, tried)?;
        let own = found.iter().find(|holder| holder.node == me).map(|own| own.capacity);
        let others = found.iter().filter_map(|holder| self.holder(query, holder)).collect();
        Ok(GroupNodes { own, others, peers_up })
    }

    /// Returns the nodes that may get a call for `query`, according to the registry.
    pub(in crate::calls) fn holders(
        &self,
        query: GroupQuery<'_>,
        tried: &[NodeId],
    ) -> Result<Vec<GroupHolder>, Failure> {
        let view = self.registry.view();
        let mut found = Vec::new();
        check(view.group_holders(query.namespace, query.group, query.action, query.labels, &mut found))?;
        found.retain(|holder| !tried.contains(&holder.node));
        self.pass_over_draining(&mut found);
        Ok(found)
    }

    /// Returns `true` if a node that is not in `tried` may have a device for `call`, but is unreachable.
    pub(super) fn has_unreachable_holder(&self, call: &Call, tried: &[NodeId]) -> bool {
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let holders = self.holders(call.query(&labels), tried).unwrap_or_default();
        holders.iter().any(|holder| !self.is_reachable(holder.node))
    }

    pub(in crate::calls) fn is_reachable(&self, node: NodeId) -> bool {
        node == self.registry.node() || self.peers.get(node).is_some_and(|peer| peer.is_up())
    }

    /// Removes draining nodes, whose devices are about to move, unless no other candidate is
    /// reachable.
    fn pass_over_draining(&self, candidates: &mut Vec<GroupHolder>) {
        let view = self.registry.view();
        // Draining is rare, so avoid the peer lookups in the common case.
        if !candidates.iter().any(|it| view.is_draining(it.node)) {
            return;
        }
        if candidates.iter().any(|it| !view.is_draining(it.node) && self.is_reachable(it.node)) {
            candidates.retain(|it| !view.is_draining(it.node));
        }
    }

    /// Converts a candidate into placement input. Returns `None` for this node and for unreachable
    /// peers.
    fn holder(&self, query: GroupQuery<'_>, candidate: &GroupHolder) -> Option<Holder> {
        let peer = self.peers.get(candidate.node).filter(|peer| peer.is_up())?;
        let load = peer.hints.load(query.namespace, query.group);
        let pressed = if peer.is_pressed() { Overload::Yes } else { Overload::No };
        let (capacity, is_near) = (candidate.capacity.max(1), peer.is_near());
        Some(Holder { node: candidate.node, capacity, load, pressed, is_near })
    }

    /// Waits up to `limits::ROUTE_TIMEOUT` for the local registry replica to show that the device
    /// named in `refused` has left its session on `node`.
    pub(super) async fn await_move(&self, call: &Call, refused: &Failure, node: NodeId) {
        let Some(device) = &refused.device_id else { return };
        let session = || self.session_of(call, device).ok().filter(|session| session.node == node);
        let Some(before) = session() else { return };
        let until = call.deadline.min(Instant::now() + limits::ROUTE_TIMEOUT);
        let mut arrivals = self.sessions.table.arrivals.watch();
        while session().is_some_and(|session| session.epoch == before.epoch) {
            if tokio::time::timeout_at(until, arrivals.next()).await.is_err() {
                return;
            }
        }
    }
}

/// Converts an unsuccessful group lookup into a call failure.
pub(super) fn check(found: GroupMatch) -> Result<(), Failure> {
    match found {
        GroupMatch::Found => Ok(()),
        GroupMatch::NoDevice => Err(no_device()),
        GroupMatch::ActionUnknown => {
            let message = "no connected device of the group offers the action";
            Err(Failure::not_executed(Reason::ActionUnknown, message))
        }
    }
}

/// Returns the failure for a call that no connected device matches.
pub(in crate::calls) fn no_device() -> Failure {
    Failure::not_executed(Reason::NoDevice, "no connected device matches the requested group and labels")
}
