//! Target selection for calls with an affinity key.
//!
//! The key defines an order over the group's devices. The call goes to the first device, or to a
//! later one if that device has no spare capacity. Every node computes the same order without
//! coordination. The cost is linear in the size of the group.

use std::{cell::LazyCell, ops::RangeInclusive};

use rollcall_registry::{Registrar, model::ids::NodeId, view::Member};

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
        delivery::Queueing,
        outcome::Failure,
    },
    placement::{
        affinity::{AffinitySearch, Availability, KeyHash},
        devices::Intake,
    },
};

/// A group's devices and a call's position in their affinity order.
pub(super) struct AffinityOrder {
    pub(super) key: KeyHash,
    members: Vec<Member>,
    walk: AffinitySearch,
    /// Index of the current device in `members`.
    at: usize,
    /// The scores of devices that cannot receive the call, with the holder that reported them.
    excluded: Vec<(NodeId, RangeInclusive<u64>)>,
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

    /// Excludes the devices of `target`'s node from the current one to `last`, and refunds the attempt.
    pub(super) fn exclude(&mut self, target: Target, last: &str) {
        // The call may have followed the device to another node.
        self.members[self.at].session.node = target.node;
        let current = self.key.score(self.device());
        self.excluded.push((target.node, self.key.score(last).min(current)..=current));
        if target.queueing == Queueing::Forbidden {
            self.walk.retract(self.at);
        } else {
            // The last attempt goes to the best remaining device, which the walk may have passed.
            self.walk = walk(self.key, &self.members, 1);
        }
    }

    /// Returns how often [`Self::exclude`] was called.
    pub(super) fn exclusions(&self) -> usize {
        self.excluded.len()
    }
}

fn walk(key: KeyHash, members: &[Member], attempts: u32) -> AffinitySearch {
    AffinitySearch::new(key, members.iter().map(|member| member.device.as_str()), attempts)
}

impl<R: Registrar> Engine<R> {
    /// Returns the next device in the affinity order of `key`. The first attempt takes a snapshot
    /// of the group's members.
    pub(super) fn by_affinity(&self, call: &Call, key: &str, search: &mut Search) -> Result<Target, Failure> {
        let order = match &mut search.affinity {
            Some(order) => order,
            None => {
                let members = self.members(call)?;
                let key = KeyHash::new(key);
                let walk = walk(key, &members, self.allowed_attempts());
                search.affinity.insert(Box::new(AffinityOrder {
                    key,
                    members,
                    walk,
                    at: 0,
                    excluded: Vec::new(),
                }))
            }
        };
        let AffinityOrder { key, members, walk, at, excluded } = &mut **order;
        let size = LazyCell::new(|| call.size());
        let availability = |member: &Member| {
            let is_excluded = excluded.iter().any(|(node, scores)| {
                *node == member.session.node && scores.contains(&key.score(&member.device))
            });
            if is_excluded { Availability::Away } else { self.availability(member, &call.action, || *size) }
        };
        let step = walk.next(|member| availability(&members[member])).ok_or_else(unreachable)?;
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
        match self.sessions.table.entries.live(member.session.epoch) {
            // The attempt is refused like a remote one, which records the cause for the caller.
            Some(live) if live.status.mismatch(action, &size).is_some() => Availability::Open,
            Some(live) if live.load().intake == Intake::Nothing => Availability::Unusable,
            Some(live) if !live.load().has_room() => Availability::Busy,
            // Try the device even if its session is not in the live table. The attempt then fails
            // with `STALE_ROUTE`, and the call is redirected to the device's current session.
            Some(_) | None => Availability::Open,
        }
    }
}
