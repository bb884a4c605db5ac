//! The most recent failed calls, without their payloads.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use compact_str::CompactString;
use hashbrown::HashMap;
use rollcall_proto::text::tail;
use rollcall_router::{Failure, Message, Reason, limits::FAILED_CALL_MESSAGE_BYTES};
use tokio::time::Instant;

use super::{
    EndedCall,
    call_table::{RowKey, RowNames},
};
use crate::limits::{FAILURE_KINDS, FAILURES_OF_A_KIND};

/// A failed call.
#[derive(Debug)]
pub(crate) struct RecentFailure {
    key: RowKey,
    pub(crate) at: Instant,
    pub(crate) request_id: CompactString,
    pub(crate) elapsed: Duration,
    pub(crate) failure: Failure,
}

impl RecentFailure {
    /// Copies `ended`, keeping only the tail of a long message.
    pub(super) fn new(ended: &EndedCall<'_>, failure: &Failure) -> Self {
        let mut failure = failure.clone();
        if ended.call.is_redirected {
            // Those who may read this group's failures may have no access to the other group.
            failure.message = Message::Text("the call failed in the group of a fallback rule".into());
        } else if failure.message.len() > FAILED_CALL_MESSAGE_BYTES {
            let end = tail(&failure.message, FAILED_CALL_MESSAGE_BYTES).to_owned();
            failure.message = failure.message.with_text(end);
        }
        Self {
            key: RowKey::new(RowNames::of(ended)),
            at: ended.ended_at(),
            request_id: ended.call.request_id.clone(),
            elapsed: ended.elapsed,
            failure,
        }
    }

    pub(crate) fn names(&self) -> RowNames<'_> {
        self.key.names()
    }
}

/// A namespace, a group and a failure reason.
type Kind = (CompactString, CompactString, Reason);

/// The last few failures of each kind, so that a flood of one kind does not displace the others.
#[derive(Debug, Default)]
pub(super) struct RecentFailures {
    /// Each kind's failures, newest first.
    kinds: HashMap<Kind, VecDeque<Arc<RecentFailure>>>,
}

impl RecentFailures {
    /// Adds a failure. The failures of all groups without devices count as one group.
    pub(super) fn add(&mut self, failure: Arc<RecentFailure>, group_exists: bool) {
        let names = if group_exists { failure.names() } else { RowNames::default() };
        let kind = (names.namespace.into(), names.group.into(), failure.failure.reason);
        if self.kinds.len() >= FAILURE_KINDS && !self.kinds.contains_key(&kind) {
            self.evict_older_half();
        }
        let failures = self.kinds.entry(kind).or_default();
        failures.truncate(FAILURES_OF_A_KIND - 1);
        failures.push_front(failure);
    }

    /// Evicts many kinds together, so that the scan takes constant time per failure on average.
    fn evict_older_half(&mut self) {
        let mut kinds: Vec<_> = self.kinds.drain().collect();
        kinds.sort_unstable_by_key(|(_, failures)| failures.front().map(|failure| failure.at));
        self.kinds.extend(kinds.drain(FAILURE_KINDS / 2..));
    }

    /// Returns all failures, in arbitrary order.
    pub(super) fn all(&self) -> Vec<Arc<RecentFailure>> {
        self.kinds.values().flatten().cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use rollcall_router::{Call, CallMetadata};

    use super::*;
    use crate::telemetry::Caller;

    fn failure(group: &str, reason: Reason) -> Arc<RecentFailure> {
        let call = CallMetadata::of(&Call::new(group, "echo", "r1"));
        let failure = Failure::not_executed(reason, "x".repeat(10_000));
        Arc::new(RecentFailure::new(&EndedCall::new(&call, Caller::default(), Err(&failure)), &failure))
    }

    #[test]
    fn floods_displace_only_their_own_kind() {
        let mut recent = RecentFailures::default();
        recent.add(failure("doors", Reason::Deadline), true);
        for number in 0..2 * FAILURE_KINDS {
            recent.add(failure("doors", Reason::QueueFull), true);
            recent.add(failure(&format!("invented-{number}"), Reason::NoDevice), false);
        }
        let all = recent.all();
        assert_eq!(all.len(), 2 * FAILURES_OF_A_KIND + 1);
        assert!(all.iter().any(|it| it.failure.reason == Reason::Deadline));
        assert!(all.iter().all(|it| it.failure.message.len() <= FAILED_CALL_MESSAGE_BYTES));
    }

    #[test]
    fn message_from_fallback_group_is_not_stored() {
        let call =
            CallMetadata { is_redirected: true, ..CallMetadata::of(&Call::new("doors", "echo", "r1")) };
        let failure = Failure::not_executed(Reason::DeviceError, "a secret");
        let stored = RecentFailure::new(&EndedCall::new(&call, Caller::default(), Err(&failure)), &failure);
        assert!(!stored.failure.message.contains("secret"));
    }

    #[test]
    fn number_of_kinds_is_bounded() {
        let mut recent = RecentFailures::default();
        for number in 0..3 * FAILURE_KINDS {
            recent.add(failure(&format!("group-{number}"), Reason::Deadline), true);
            assert!(recent.kinds.len() <= FAILURE_KINDS);
        }
    }
}
