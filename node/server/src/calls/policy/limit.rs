//! The `limit` rule: cluster-wide limits on the call rate and on the calls in flight.
//!
//! Admission never waits for another node. Each node charges its own calls immediately, and those
//! of other nodes when their periodic reports arrive. The rate is therefore accurate over a few
//! seconds, but nodes that are called at the same moment can each admit the remaining capacity
//! before they learn of one another's calls.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rollcall_proto::api;

use super::{accounts::Account, matcher::CallView};
use crate::{
    calls::InvalidField,
    limits::{IN_FLIGHT_RETRY_AFTER, RATE_BURST, RATE_DEBT},
    rate_limit::{Rate, nanoseconds},
};

/// A compiled `limit` rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Limit {
    /// 0 means unlimited.
    per_second: u32,
    /// 0 means unlimited.
    in_flight: u32,
    each_caller: bool,
    each_action: bool,
}

impl Limit {
    pub(super) fn read(rule: &api::LimitRule) -> Result<Self, InvalidField> {
        let api::LimitRule { per_second, in_flight, each_caller, each_action } = *rule;
        if per_second == 0 && in_flight == 0 {
            return Err(InvalidField::new("per_second", "is required unless `in_flight` is set"));
        }
        Ok(Self { per_second, in_flight, each_caller, each_action })
    }

    /// Returns the burst that one node admits, as a duration at the configured rate. The cluster's
    /// burst is divided among the nodes, because all may be called at the same moment, but each
    /// node admits at least one call.
    fn burst(&self, nodes: u32) -> Duration {
        let interval = Duration::from_secs(1).checked_div(self.per_second).unwrap_or_default();
        (RATE_BURST / nodes.max(1)).max(interval)
    }

    fn has_slot(&self, local: u32, elsewhere: u32) -> bool {
        self.in_flight == 0 || local.saturating_add(elsewhere) < self.in_flight
    }

    /// Returns the pieces of the suffix for the name under which `call` is counted. The suffix
    /// holds the caller or the action if the rule limits each of them separately.
    pub(super) fn apart<'a>(&self, call: &CallView<'a>) -> [&'a str; 4] {
        match (self.each_caller, self.each_action) {
            (false, false) => [""; 4],
            (true, false) => ["\0", call.caller, "\0", ""],
            (false, true) => ["\0", "", "\0", call.action],
            (true, true) => ["\0", call.caller, "\0", call.action],
        }
    }
}

/// Identifies the limit that refused a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Exceeded {
    /// The index into the limits passed to [`begin_all`].
    pub(super) at: usize,
    pub(super) retry_after: Duration,
}

/// Charges a call to all of its limits, or to none. It is then in flight until [`Usage::end`].
///
/// All limits are checked before any is charged, so that a flood of refused calls does not even
/// briefly hold capacity that others need. A charge is reverted only when a concurrent call has
/// taken the last capacity in between.
///
/// # Errors
/// Returns the first limit that refuses the call.
pub(super) fn begin_all(limits: &[(Limit, Arc<Usage>)], nodes: u32, now_ns: u64) -> Result<(), Exceeded> {
    check_all(limits, nodes, now_ns)?;
    for (at, (limit, usage)) in limits.iter().enumerate() {
        if let Err(retry_after) = usage.reserve(limit, nodes, now_ns) {
            for (limit, usage) in &limits[..at] {
                usage.rate.refund(limit.per_second);
                usage.end();
            }
            return Err(Exceeded { at, retry_after });
        }
    }
    for (limit, usage) in limits {
        usage.per_second.store(limit.per_second, Relaxed);
        usage.begun.fetch_add(1, Relaxed);
    }
    Ok(())
}

/// Like [`begin_all`], but charges nothing.
pub(super) fn check_all(limits: &[(Limit, Arc<Usage>)], nodes: u32, now_ns: u64) -> Result<(), Exceeded> {
    limits.iter().enumerate().try_for_each(|(at, (limit, usage))| {
        usage.check(limit, nodes, now_ns).map_err(|retry_after| Exceeded { at, retry_after })
    })
}

/// This node's estimate of the cluster-wide usage of one limit, or of one caller or action if the
/// rule limits them separately.
#[derive(Debug, Default)]
pub(crate) struct Usage {
    rate: Rate,
    /// The rate limit that applied to the most recent call.
    per_second: AtomicU32,
    in_flight: AtomicU32,
    /// The calls in flight on other nodes, according to their latest reports.
    elsewhere: AtomicU32,
    /// The calls started on this node since its last report.
    begun: AtomicU32,
}

impl Usage {
    fn check(&self, limit: &Limit, nodes: u32, now_ns: u64) -> Result<(), Duration> {
        if !limit.has_slot(self.in_flight.load(Relaxed), self.elsewhere.load(Relaxed)) {
            return Err(IN_FLIGHT_RETRY_AFTER);
        }
        self.rate.check(limit.per_second, limit.burst(nodes), now_ns)
    }

    fn reserve(&self, limit: &Limit, nodes: u32, now_ns: u64) -> Result<(), Duration> {
        let elsewhere = self.elsewhere.load(Relaxed);
        let next = |count: u32| limit.has_slot(count, elsewhere).then(|| count.saturating_add(1));
        self.in_flight.fetch_update(Relaxed, Relaxed, next).map_err(|_full| IN_FLIGHT_RETRY_AFTER)?;
        self.rate.take(limit.per_second, limit.burst(nodes), now_ns).inspect_err(|_| self.end())
    }

    /// Releases one call in flight.
    pub(super) fn end(&self) {
        self.in_flight.fetch_sub(1, Relaxed);
    }

    /// Returns whether [`Self::report`] would return a report.
    pub(super) fn has_report(&self) -> bool {
        self.begun.load(Relaxed) > 0 || self.in_flight.load(Relaxed) > 0
    }

    /// Takes the usage to send to other nodes, if any. Each started call is reported once.
    pub(super) fn report(&self) -> Option<Report> {
        let (calls, in_flight) = (self.begun.swap(0, Relaxed), self.in_flight.load(Relaxed));
        let per_second = self.per_second.load(Relaxed);
        (calls > 0 || in_flight > 0).then_some(Report { calls, per_second, in_flight })
    }

    /// Charges `calls` that another node admitted under a rate limit of `per_second`.
    pub(super) fn charge(&self, calls: u32, per_second: u32, now_ns: u64) {
        self.rate.charge(calls, per_second, RATE_DEBT, now_ns);
    }

    /// Updates another node's number of calls in flight from `before` to `now`.
    pub(super) fn replace_elsewhere(&self, before: u32, now: u32) {
        // If the count decreased, the difference wraps and the wrapping addition subtracts it.
        self.elsewhere.fetch_add(now.wrapping_sub(before), Relaxed);
    }
}

impl Account for Usage {
    fn is_idle(&self, now: Duration) -> bool {
        let counts = [&self.in_flight, &self.elsewhere, &self.begun];
        counts.iter().all(|count| count.load(Relaxed) == 0) && self.rate.is_paid_off(nanoseconds(now))
    }
}

/// One node's usage of a limit since its previous report.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Report {
    /// The number of calls started.
    pub(super) calls: u32,
    /// The rate limit that they were admitted under.
    pub(super) per_second: u32,
    /// The number of calls currently in flight.
    pub(super) in_flight: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn charge_is_reverted_when_later_limit_fills_after_check() {
        // Listing one account twice simulates a race: both checks pass, and the second charge
        // fails.
        let limit = Limit { per_second: 1, in_flight: 1, each_caller: false, each_action: false };
        let usage = Arc::<Usage>::default();
        let twice = [(limit, Arc::clone(&usage)), (limit, Arc::clone(&usage))];
        assert_eq!(begin_all(&twice, 1, 0).map_err(|exceeded| exceeded.at), Err(1));
        assert_eq!(usage.report(), None);
        assert_eq!(begin_all(&twice[..1], 1, 0), Ok(()));
    }
}
