//! Lets one refusal speak for many local devices, so that the attempts of a group call grow with the
//! number of nodes rather than the number of devices.

use rollcall_registry::Registrar;
use tokio::time::Instant;

use super::LocalCalls;
use crate::{
    model::{
        call_filter::Mismatch,
        group_query::GroupQuery,
        outcome::{Failure, Outcome, Reason},
    },
    placement::{affinity::KeyHash, devices::Intake},
    sessions::live_device::LiveSession,
};

/// How well a device can take a call, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Unsuitable,
    Unusable,
    QueueFull,
    Busy,
    Ready,
}

impl<R: Registrar> LocalCalls<R> {
    pub(super) fn fitness(&self, live: &LiveSession, mismatch: Option<Mismatch>) -> Fitness {
        let load = live.load();
        let max_calls = live.profile.capacity.max(1) as usize + self.table.context.config.device_queue;
        match load.intake {
            _ if mismatch.is_some() => Fitness::Unsuitable,
            Intake::Nothing => Fitness::Unusable,
            Intake::Calls if load.calls as usize >= max_calls => Fitness::QueueFull,
            Intake::Calls if load.has_capacity() => Fitness::Ready,
            Intake::Calls => Fitness::Busy,
        }
    }

    /// Returns the combined mismatch of the devices for `query`, if every one of them has one.
    pub(super) fn group_mismatch(&self, query: GroupQuery<'_>) -> Option<Mismatch> {
        let mut merged = None;
        let mut has_match = false;
        self.table.entries.groups.for_each_candidate(query, |_, mismatch| {
            has_match |= mismatch.is_none();
            merged = merged.into_iter().chain(mismatch).reduce(Mismatch::merge);
        });
        merged.filter(|_| !has_match)
    }

    /// Extends the refusal of the device that `key` `selected` to the local devices that follow it in the
    /// key's order, up to the first one that is fitter. The result names the last device that it covers.
    pub(super) fn extend_refusal(
        &self,
        failure: Failure,
        selected: &LiveSession,
        key: KeyHash,
        query: GroupQuery<'_>,
        now: Instant,
    ) -> Failure {
        let mut merged = selected.status.mismatch(query.action, || query.call.size());
        let covered = match failure.reason {
            _ if failure.outcome != Outcome::NotExecuted => return failure,
            _ if merged.is_some() => Fitness::Unsuitable,
            Reason::DeviceEjected | Reason::SiteLost | Reason::NotConnected => Fitness::Unusable,
            Reason::QueueFull => Fitness::QueueFull,
            Reason::DeviceBusy => Fitness::Busy,
            _ => return failure,
        };
        let first = key.score(&selected.key.device);
        let mut next_fitter = None;
        let mut following = Vec::new();
        self.table.entries.groups.for_each_candidate(query, |live, mismatch| {
            let score = key.score(&live.key.device);
            if score < first && Some(score) > next_fitter {
                match self.fitness(live, mismatch) > covered {
                    true => next_fitter = Some(score),
                    false => following.push((score, live.key.device.clone(), mismatch)),
                }
            }
        });
        let mut last = (first, selected.key.device.clone());
        for (score, device, mismatch) in
            following.into_iter().filter(|(score, ..)| Some(*score) > next_fitter)
        {
            merged = merged.map(|merged| merged.merge(mismatch.unwrap_or(merged)));
            last = last.min((score, device));
        }
        merged.map_or(failure, |mismatch| mismatch.refusal(now)).on_device(last.1)
    }
}
