//! Target selection for calls with an affinity key.
//!
//! The key defines an order over the group's devices. The call goes to the first device, or to a
//! later one if that device has no spare capacity. Every node computes the same order without
//! coordination. The cost is linear in the size of the group.

use std::cell::LazyCell;

use rollcall_registry::{Registrar, view::Member};

use super::{
    Search, Target,
    group::{check, no_device},
};
use crate::{
    calls::engine::Engine,
    links::outbound::unreachable,
    model::{
        call::Call,
        call_filter::{CallSize, Measure},
        outcome::Failure,
    },
    placement::{
        affinity::{AffinitySearch, Availability},
        devices::Intake,
    },
};

/// A group's devices and a call's position in their affinity order.
pub(super) struct AffinityOrder {
    members: Vec<Member>,
    walk: AffinitySearch,
    /// Index of the current device in `members`.
    at: usize,
}

impl AffinityOrder {
    /// Returns the ID of the current device.
    pub(super) fn device(&self) -> &str {
        self.members.get(self.at).map_or("", |member| member.device.as_str())
    }

    /// Records that the current device refused the call for a reason other than its capacity.
    pub(super) fn mark_unusable(&mut self) {
        self.walk.mark_unusable(self.at);
    }

    /// See [`AffinitySearch::add_attempt`].
    pub(super) fn add_attempt(&mut self) {
        self.walk.add_attempt();
    }

    /// See [`AffinitySearch::has_ended_early`].
    pub(super) fn has_ended_early(&self) -> bool {
        self.walk.has_ended_early()
    }
}

impl<R: Registrar> Engine<R> {
    /// Returns the next device in the affinity order of `key`. The first attempt takes a snapshot
    /// of the group's members.
    pub(super) fn by_affinity(&self, call: &Call, key: &str, search: &mut Search) -> Result<Target, Failure> {
        let order = match &mut search.affinity {
            Some(order) => order,
            None => {
                let members = self.members(call)?;
                let names = members.iter().map(|member| member.device.as_str());
                let walk = AffinitySearch::new(key, names, self.allowed_attempts());
                search.affinity.insert(Box::new(AffinityOrder { members, walk, at: 0 }))
            }
        };
        let AffinityOrder { members, walk, at } = &mut **order;
        let size = LazyCell::new(|| call.size());
        let step = walk
            .next(|member| self.availability(&members[member], &call.action, || *size))
            .ok_or_else(unreachable)?;
        *at = step.member;
        search.followed = false;
        Ok(Target::session(members[step.member].session, step.queueing, false))
    }

    fn members(&self, call: &Call) -> Result<Vec<Member>, Failure> {
        let labels: Vec<(&str, &str)> = call.labels().collect();
        let (view, mut members) = (self.registry.view(), Vec::new());
        view.members(&call.namespace, &call.group, &call.action, &labels, &mut members);
        if members.is_empty() {
            let mut holders = Vec::new();
            check(view.group_holders(&call.namespace, &call.group, &call.action, &labels, &mut holders))?;
            // The group changed between the two registry reads.
            return Err(no_device());
        }
        Ok(members)
    }

    fn availability(&self, member: &Member, action: &str, size: impl Fn() -> CallSize) -> Availability {
        if member.session.node != self.registry.node() {
            let up = self.peers.get(member.session.node).is_some_and(|peer| peer.is_up());
            return if up { Availability::Open } else { Availability::Away };
        }
        match self.sessions.table.live.get(member.session.epoch) {
            Some(live) if live.load().intake == Intake::Nothing || live.status.is_unsubscribed() => {
                Availability::Unusable
            }
            Some(live) if live.status.mismatch(action, &size).is_some() => Availability::Unusable,
            Some(live) if !live.load().has_room() => Availability::Busy,
            // Try the device even if its session is not in the live table. The attempt then fails
            // with `STALE_ROUTE`, and the call is redirected to the device's current session.
            Some(_) | None => Availability::Open,
        }
    }
}
