//! The sessions that accept calls, indexed by group.
//!
//! The index is sharded, and its locks are held only for a single lookup or update.

use std::{
    cell::LazyCell,
    hash::BuildHasher,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use compact_str::CompactString;
use hashbrown::HashMap;
use indexmap::IndexMap;
use rollcall_registry::{
    model::{
        ids::{Epoch, GroupKey},
        profile::Profile,
    },
    rng::RandomState,
};

use crate::{
    model::{
        call_filter::Mismatch,
        group_query::{GroupQuery, GroupRef},
    },
    placement::{
        devices::{self, Readiness},
        group_load::GroupLoad,
    },
    sessions::live_device::LiveSession,
    sync::RwLock,
};

const SHARDS: usize = 16;

#[derive(Default)]
struct Members {
    devices: IndexMap<Epoch, Arc<LiveSession>>,
    turn: AtomicUsize,
    load: Arc<GroupLoad>,
}

impl Members {
    /// Returns the index and readiness of the least loaded device that matches `query`.
    fn pick(
        &self,
        query: GroupQuery<'_>,
        turn: usize,
        may_take: impl Fn(&LiveSession) -> bool,
    ) -> Option<(usize, Readiness)> {
        let len = self.devices.len();
        // Identical devices share one profile, so cache the match result for the previous profile.
        let mut last_match: Option<(&Arc<Profile>, bool)> = None;
        let size = LazyCell::new(|| query.call.size());
        let mut load_if_matching = |at: usize| {
            let (_, live) = self.devices.get_index(at)?;
            let profile = &live.profile;
            let fits = match last_match {
                Some((last, fits)) if Arc::ptr_eq(last, profile) => fits,
                _ => query.matches(profile),
            };
            last_match = Some((profile, fits));
            let is_candidate = fits && !is_avoided(query, live) && may_take(live);
            (is_candidate && live.status.mismatch(query.action, || *size).is_none())
                .then(|| (at, live.load_for(query.action)))
        };
        let first = devices::starting_points(turn, len).find_map(&mut load_if_matching);
        let (before, after) = first.map_or((0, 0), |(at, _)| (at, at + 1));
        let others = (after..len).chain(0..before).filter_map(load_if_matching);
        devices::least_loaded(first.into_iter().chain(others), turn)
    }
}

fn is_avoided(query: GroupQuery<'_>, live: &LiveSession) -> bool {
    query.avoided.iter().any(|device| live.key.device == *device)
}

/// Whether a pick counts as a device's turn.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Rotation {
    Advance,
    Keep,
}

#[derive(Default)]
pub(crate) struct GroupIndex {
    by_group: [RwLock<HashMap<GroupKey, Members>>; SHARDS],
    hasher: RandomState,
}

impl GroupIndex {
    /// Replaces one version of a session by another. `None` stands for a session that is not live. The
    /// session is never missing from a group to which both versions belong.
    pub(super) fn replace(&self, before: Option<&Arc<LiveSession>>, after: Option<&Arc<LiveSession>>) {
        if let Some(live) = after {
            live.counted.join(live.profile.groups.iter().map(|group| self.join(live, group)).collect());
        }
        let Some(previous) = before else { return };
        for group in &previous.profile.groups {
            if !after.is_some_and(|live| live.profile.belongs_to(group)) {
                self.leave(previous, group);
            }
        }
    }

    fn join(&self, live: &Arc<LiveSession>, group: &CompactString) -> Arc<GroupLoad> {
        let key = GroupKey { namespace: live.key.namespace.clone(), group: group.clone() };
        let mut groups = self.groups(&key.namespace, &key.group).write();
        let members = groups.entry(key).or_default();
        members.devices.insert(live.epoch, Arc::clone(live));
        Arc::clone(&members.load)
    }

    fn leave(&self, live: &LiveSession, group: &str) {
        let mut groups = self.groups(&live.key.namespace, group).write();
        let key = GroupRef { namespace: &live.key.namespace, group };
        let Some(members) = groups.get_mut(&key) else { return };
        members.devices.swap_remove(&live.epoch);
        if members.devices.is_empty() {
            groups.remove(&key);
        }
    }

    /// Picks the least loaded device that matches `query` and `may_take`, rotating among equals.
    pub(crate) fn pick(
        &self,
        query: GroupQuery<'_>,
        rotation: Rotation,
        may_take: impl Fn(&LiveSession) -> bool,
    ) -> Option<(Arc<LiveSession>, Readiness)> {
        let groups = self.groups(query.namespace, query.group).read();
        let members = groups.get(&GroupRef { namespace: query.namespace, group: query.group })?;
        let turn = match rotation {
            Rotation::Advance => members.turn.fetch_add(1, Ordering::Relaxed),
            Rotation::Keep => members.turn.load(Ordering::Relaxed),
        };
        let (at, readiness) = members.pick(query, turn, may_take)?;
        members.devices.get_index(at).map(|(_, live)| (Arc::clone(live), readiness))
    }

    /// Returns `true` if a device that matches `query` can start a call immediately. Does not
    /// advance the rotation.
    pub(crate) fn has_capacity(&self, query: GroupQuery<'_>) -> bool {
        let groups = self.groups(query.namespace, query.group).read();
        let members = groups.get(&GroupRef { namespace: query.namespace, group: query.group });
        let picked =
            members.and_then(|members| members.pick(query, members.turn.load(Ordering::Relaxed), |_| true));
        matches!(picked, Some((_, Readiness::Ready)))
    }

    /// Calls `visit` for each device whose profile matches `query`, with the result of its filter.
    pub(crate) fn for_each_candidate(
        &self,
        query: GroupQuery<'_>,
        mut visit: impl FnMut(&LiveSession, Option<Mismatch>),
    ) {
        let size = query.call.size();
        let groups = self.groups(query.namespace, query.group).read();
        let members = groups.get(&GroupRef { namespace: query.namespace, group: query.group });
        for live in members.into_iter().flat_map(|members| members.devices.values()) {
            if query.matches(&live.profile) && !is_avoided(query, live) {
                visit(live, live.status.mismatch(query.action, || size));
            }
        }
    }

    /// Returns the group's shared call counter, or `None` if the group has no local devices.
    pub(crate) fn load_of(&self, namespace: &str, group: &str) -> Option<Arc<GroupLoad>> {
        let groups = self.groups(namespace, group).read();
        groups.get(&GroupRef { namespace, group }).map(|members| Arc::clone(&members.load))
    }

    fn groups(&self, namespace: &str, group: &str) -> &RwLock<HashMap<GroupKey, Members>> {
        &self.by_group[(self.hasher.hash_one((namespace, group)) % SHARDS as u64) as usize]
    }
}
