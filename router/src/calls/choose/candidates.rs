//! Looks up the candidates for a call in the local registry replica, and orders them.
//!
//! The candidates of a call with an affinity key are the group's devices, in an order that every node
//! derives from the key. The same applies to a call that is limited to some devices.
//! Those of any other group call are nodes, ordered by `placement::nodes`, and
//! the chosen node picks the device.

use compact_str::CompactString;
use rollcall_registry::{
    Registrar,
    model::{ids::NodeId, profile::Profile},
    rng,
    view::{GroupHolder, GroupMatch, Member, Route, SessionView},
};
use tokio::time::Instant;

use super::{
    group_cache::{GroupCache, GroupNodes},
    search::{Best, Skip},
};
use crate::{
    calls::engine::Engine,
    links::outbound::unreachable,
    model::{
        call::Call,
        device_set::DeviceSet,
        group_query::GroupQuery,
        outcome::{Failure, Reason},
    },
    placement::{
        affinity::KeyHash,
        nodes::{self, Holder, LocalDevices, Overload, Placement, PlacementInput},
    },
};

impl<R: Registrar> Engine<R> {
    /// Looks up the current session of `device` for `call`.
    ///
    /// # Errors
    /// Fails if the device is not connected, is disabled, belongs to a closed group, or does not match
    /// the call's group, labels or action.
    pub(in crate::calls) fn session_of(&self, call: &Call, device: &str) -> Result<SessionView, Failure> {
        let route = self.registry.view().route(&call.namespace, device);
        let closed_by = call.closed_groups.as_ref().and_then(|closed| closed.rule_for(&route));
        let session = check_route(call, route)
            .map_err(|(reason, message)| Failure::not_executed(reason, message).on_device(device))?;
        closed_by.map_or(Ok(session), |rule| Err(rule.refuse().on_device(device)))
    }

    /// Returns whether some devices of the group may be unavailable to `call`, which their holders
    /// do not know.
    pub(in crate::calls) fn is_limited(&self, call: &Call) -> bool {
        call.among.is_some()
            || call.closed_groups.as_ref().is_some_and(|closed| {
                !self.registry.view().overlapping_groups(&call.namespace, &call.group, &closed.0).is_empty()
            })
    }

    /// Returns the reachable device with the highest score for `key`. The cost is linear in the size of
    /// the group.
    pub(super) fn best_by_key(
        &self,
        call: &Call,
        key: KeyHash,
        skip: Skip<'_>,
    ) -> Result<(Best, CompactString), Failure> {
        let members = self.members(call)?;
        let mut left = members
            .iter()
            .map(|member| (key.score(&member.device), member))
            .filter(|(score, member)| !skip.device(member.session.node, *score))
            .peekable();
        if left.peek().is_none() {
            return Err(no_device());
        }
        let mut count = 0;
        let reachable =
            left.filter(|(_, member)| self.is_reachable(member.session.node)).inspect(|_| count += 1);
        let (_, best) = reachable.max_by_key(|(score, _)| *score).ok_or_else(unreachable)?;
        let SessionView { node, epoch, instance, .. } = best.session;
        Ok((Best { node, session: Some((epoch, instance)), is_only: count == 1 }, best.device.clone()))
    }

    /// Returns the devices that may receive a group call.
    ///
    /// # Errors
    /// Fails if there is none.
    pub(in crate::calls) fn members(&self, call: &Call) -> Result<Vec<Member>, Failure> {
        let view = self.registry.view();
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let mut members = Vec::new();
        if let Some(listed) = call.among.as_deref().and_then(DeviceSet::listed) {
            members.extend(listed.iter().filter_map(|device| {
                let route = view.route(&call.namespace, device);
                let Route::Held { profile, .. } = &route else { return None };
                let capacity = profile.capacity;
                Some(Member { device: device.clone(), session: check_route(call, route).ok()?, capacity })
            }));
        } else {
            view.members(&call.namespace, &call.group, &call.action, &labels, &mut members);
            if let Some(among) = &call.among {
                members.retain(|member| among.contains(&member.device));
            }
        }
        if let Some(closed) = &call.closed_groups {
            let rule_for = |member: &Member| closed.rule_for(&view.route(&call.namespace, &member.device));
            let first_rule = members.first().and_then(rule_for);
            members.retain(|member| rule_for(member).is_none());
            if let Some(rule) = first_rule.filter(|_| members.is_empty()) {
                return Err(rule.no_device());
            }
        }
        match call.among {
            _ if !members.is_empty() => Ok(members),
            // The failure must not depend on the group's other devices.
            Some(_) => Err(Failure::not_executed(
                Reason::NoDevice,
                "no connected device that the caller may call matches the group, action and labels",
            )),
            None => Err(self.holders(call.query(&labels)).err().unwrap_or_else(no_device)),
        }
    }

    /// Picks a node by zone and load.
    pub(super) fn best_by_load(
        &self,
        call: &Call,
        skip: Skip<'_>,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<Best, Failure> {
        let me = self.registry.node();
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let again = skip.attempts() > 0;
        let avoided = skip.avoided(me);
        let query = GroupQuery { avoided: &avoided, ..call.query(&labels) };
        let mut uncached;
        let nodes = if again {
            uncached = self.find(query, skip)?;
            &mut uncached
        } else {
            cache.get_or_find(query, self.registry.view().applied_index(), now, || self.find(query, skip))?
        };
        let holders = &nodes.others[..];
        if holders.is_empty() {
            return nodes
                .own
                .map(|_| Best { node: me, session: None, is_only: true })
                .ok_or_else(unreachable);
        }
        let has_capacity = || self.sessions.table.entries.groups.has_capacity(query);
        let own = nodes.own.map(|capacity| LocalDevices { capacity, has_capacity: has_capacity() });
        let is_only = holders.len() == 1 && own.is_none();
        let near_nodes = self.peers.near_nodes();
        let input = PlacementInput { own, holders, nodes: nodes.peers_up as u64 + 1, near_nodes, again };
        let node = match nodes::choose(input, self.draws.next(), rng::random()) {
            Placement::Local => me,
            Placement::Remote(node) => node,
            Placement::Nowhere => return Err(unreachable()),
        };
        nodes.sent(node);
        Ok(Best { node, session: None, is_only })
    }

    fn find(&self, query: GroupQuery<'_>, skip: Skip<'_>) -> Result<GroupNodes, Failure> {
        let me = self.registry.node();
        let peers_up = self.peers.up();
        // With no peers up, the session table is as accurate as the registry, so skip the lookup.
        if peers_up == 0 && !skip.node(me) && self.sessions.table.entries.groups.has_capacity(query) {
            return Ok(GroupNodes { own: Some(1), others: Vec::new(), peers_up });
        }
        let mut found = self.holders(query)?;
        found.retain(|holder| !skip.node(holder.node));
        if found.is_empty() {
            return Err(no_device());
        }
        self.pass_over_draining(&mut found);
        let own = found.iter().find(|holder| holder.node == me).map(|own| own.capacity);
        let others = found.iter().filter_map(|holder| self.holder(query, holder)).collect();
        Ok(GroupNodes { own, others, peers_up })
    }

    /// Returns the nodes that have devices for `query`, according to the registry.
    pub(in crate::calls) fn holders(&self, query: GroupQuery<'_>) -> Result<Vec<GroupHolder>, Failure> {
        let mut found = Vec::new();
        match self.registry.view().group_holders(
            query.namespace,
            query.group,
            query.action,
            query.labels,
            &mut found,
        ) {
            GroupMatch::Found => Ok(found),
            GroupMatch::NoDevice => Err(no_device()),
            GroupMatch::ActionUnknown => {
                let message = "no connected device of the group offers the action";
                Err(Failure::not_executed(Reason::ActionUnknown, message))
            }
        }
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
}

/// Checks that `call` may use the device behind `route` and returns its session.
///
/// All devices outside the call's group produce the same error, whether connected or not, so that
/// callers cannot probe for their existence.
fn check_route(call: &Call, route: Route) -> Result<SessionView, (Reason, &'static str)> {
    // The group is empty for a broadcast that selects by labels only.
    let in_group = |profile: &Profile| call.group.is_empty() || profile.belongs_to(&call.group);
    let (session, profile) = match route {
        Route::Held { session, profile } if in_group(&profile) => (session, profile),
        Route::Disabled { profile } if in_group(&profile) => {
            return Err((Reason::DeviceDisabled, "an administrator disabled the device"));
        }
        Route::Held { .. } | Route::Disabled { .. } | Route::NotConnected => {
            return Err((
                Reason::NotConnected,
                "the device is not connected or does not belong to the group",
            ));
        }
    };
    if !profile.carries(call.labels()) {
        return Err((Reason::NoDevice, "the device does not have the requested labels"));
    }
    if !profile.offers(&call.action) {
        return Err((Reason::ActionUnknown, "the device does not offer the action"));
    }
    Ok(session)
}

/// Returns the failure for a call that no connected device matches.
pub(in crate::calls) fn no_device() -> Failure {
    Failure::not_executed(Reason::NoDevice, "no connected device matches the requested group and labels")
}
