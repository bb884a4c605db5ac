//! Determines which local devices cannot receive a group call, so that one refusal covers them all.

use rollcall_registry::Registrar;
use tokio::time::Instant;

use super::LocalCalls;
use crate::{
    model::{call_filter::Mismatch, group_query::GroupQuery, outcome::Failure},
    placement::affinity::KeyHash,
    sessions::live_device::LiveSession,
};

impl<R: Registrar> LocalCalls<R> {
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

    /// Returns the refusal for a device that `key` selected, but that has a `mismatch`.
    ///
    /// The refusal also covers the local devices that follow in the key's order, up to the first one
    /// that can receive the call. It names the last device that it covers.
    pub(super) fn affinity_refusal(
        &self,
        selected: &LiveSession,
        mismatch: Mismatch,
        key: KeyHash,
        query: GroupQuery<'_>,
        now: Instant,
    ) -> Failure {
        let selected_score = key.score(&selected.key.device);
        let mut next_match = None;
        let mut following = Vec::new();
        self.table.entries.groups.for_each_candidate(query, |live, mismatch| {
            let score = key.score(&live.key.device);
            if score < selected_score && Some(score) > next_match {
                match mismatch {
                    Some(mismatch) => following.push((score, live.key.device.clone(), mismatch)),
                    None => next_match = Some(score),
                }
            }
        });
        let mut merged = mismatch;
        let mut last = (selected_score, selected.key.device.clone());
        for (score, device, mismatch) in following {
            if Some(score) > next_match {
                merged = merged.merge(mismatch);
                last = last.min((score, device));
            }
        }
        merged.refusal(now).on_device(last.1)
    }
}
