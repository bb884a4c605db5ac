//! Enforces the per-node limits `caller_rate`, `caller_in_flight` and `group_rate`. If none is set,
//! calls skip all lookups and counting.

use std::{sync::Arc, time::Duration};

use compact_str::format_compact;
use metrics::counter;
use rollcall_router::{Failure, Reason};

use crate::{
    access::Identity,
    config::RateLimits,
    limits::IN_FLIGHT_RETRY_AFTER,
    rate_limit::{NameUsage, RateLimiter},
    telemetry::metric_names::RATE_LIMITED,
};

/// This node's per-caller and per-group limits. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(super) struct CallLimiter {
    /// `None` if no limit is set.
    tables: Option<Arc<Tables>>,
}

#[derive(Debug)]
struct Tables {
    limits: RateLimits,
    callers: RateLimiter,
    groups: RateLimiter,
}

/// The calls of one request or stream that count towards `caller_in_flight`. Any remaining calls
/// are released on drop.
#[derive(Debug, Default)]
pub(super) struct CallsInFlight {
    caller: Option<Arc<NameUsage>>,
    count: u32,
}

impl CallLimiter {
    pub(super) fn new(limits: RateLimits) -> Self {
        if limits == RateLimits::default() {
            return Self::default();
        }
        let (callers, groups) = (RateLimiter::default(), RateLimiter::default());
        Self { tables: Some(Arc::new(Tables { limits, callers, groups })) }
    }

    /// Charges a call to the limits of `caller` and `group`, and adds it to `in_flight`. An empty
    /// `group` is not subject to `group_rate`.
    ///
    /// # Errors
    /// Fails if any limit is exceeded, in which case the call is charged to none of them.
    pub(super) fn begin(
        &self,
        caller: &Identity,
        namespace: &str,
        group: &str,
        in_flight: &mut CallsInFlight,
    ) -> Result<(), Failure> {
        let Some(Tables { limits, callers, groups }) = self.tables.as_deref() else { return Ok(()) };
        if limits.caller_per_second > 0 || limits.caller_in_flight > 0 {
            let usage = in_flight.caller.get_or_insert_with(|| callers.usage(&caller.name));
            callers
                .take(usage, limits.caller_per_second)
                .map_err(|pause| refusal("caller_rate", CALLER_RATE, pause))?;
            if usage.begin(limits.caller_in_flight).is_err() {
                usage.refund(limits.caller_per_second);
                return Err(refusal("caller_in_flight", CALLER_IN_FLIGHT, IN_FLIGHT_RETRY_AFTER));
            }
            in_flight.count += 1;
        }
        if limits.group_per_second > 0 && !group.is_empty() {
            let usage = groups.usage(&format_compact!("{namespace}/{group}"));
            if let Err(pause) = groups.take(&usage, limits.group_per_second) {
                self.refund_caller(in_flight);
                in_flight.end_one();
                return Err(refusal("group_rate", GROUP_RATE, pause));
            }
        }
        Ok(())
    }

    /// Like [`Self::begin`], but charges and counts nothing.
    pub(super) fn check(&self, caller: &Identity, namespace: &str, group: &str) -> Result<(), Failure> {
        let Some(Tables { limits, callers, groups }) = self.tables.as_deref() else { return Ok(()) };
        let usage = callers.usage(&caller.name);
        callers.check(&usage, limits.caller_per_second).map_err(|pause| rate_limited(CALLER_RATE, pause))?;
        if !usage.has_slot(limits.caller_in_flight) {
            return Err(rate_limited(CALLER_IN_FLIGHT, IN_FLIGHT_RETRY_AFTER));
        }
        let usage = groups.usage(&format_compact!("{namespace}/{group}"));
        groups.check(&usage, limits.group_per_second).map_err(|pause| rate_limited(GROUP_RATE, pause))
    }

    /// Reverts the charge of [`Self::begin`] to `caller_rate`.
    pub(super) fn refund_caller(&self, in_flight: &CallsInFlight) {
        if let (Some(tables), Some(caller)) = (&self.tables, &in_flight.caller) {
            caller.refund(tables.limits.caller_per_second);
        }
    }

    /// Reverts the charge of [`Self::begin`] to `group_rate`.
    pub(super) fn refund_group(&self, namespace: &str, group: &str) {
        let Some(Tables { limits, groups, .. }) = self.tables.as_deref() else { return };
        if limits.group_per_second > 0 && !group.is_empty() {
            groups.usage(&format_compact!("{namespace}/{group}")).refund(limits.group_per_second);
        }
    }
}

impl CallsInFlight {
    /// Releases one call.
    pub(super) fn end_one(&mut self) {
        if let Some(caller) = self.caller.as_ref().filter(|_| self.count > 0) {
            self.count -= 1;
            caller.end(1);
        }
    }
}

impl Drop for CallsInFlight {
    fn drop(&mut self) {
        if let Some(caller) = self.caller.take() {
            caller.end(self.count);
        }
    }
}

const CALLER_RATE: &str = "rate limit exceeded: this caller makes more calls than `caller_rate` allows";
const CALLER_IN_FLIGHT: &str = "this caller has too many calls in flight (limited by `caller_in_flight`)";
const GROUP_RATE: &str = "rate limit exceeded: the group receives more calls than `group_rate` allows";

fn refusal(limit: &'static str, message: &'static str, pause: Duration) -> Failure {
    counter!(RATE_LIMITED, "limit" => limit).increment(1);
    rate_limited(message, pause)
}

fn rate_limited(message: &'static str, pause: Duration) -> Failure {
    Failure::not_executed(Reason::RateLimited, message).retry_after(pause)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(name: &str) -> Identity {
        let mut identity = Identity::everybody();
        name.clone_into(&mut identity.name);
        identity
    }

    #[tokio::test(start_paused = true)]
    async fn refused_call_does_not_consume_group_rate() {
        let limits = RateLimits { caller_per_second: 2, group_per_second: 3, ..RateLimits::default() };
        let limiter = CallLimiter::new(limits);
        let call = |caller: &Identity, group: &str| {
            limiter.begin(caller, "default", group, &mut CallsInFlight::default())
        };
        let (greedy, other) = (named("greedy"), named("other"));
        assert!(call(&greedy, "sign").is_ok() && call(&greedy, "sign").is_ok());
        for _ in 0..9 {
            let refused = call(&greedy, "sign").expect_err("call beyond the caller rate should be refused");
            assert!(refused.message.contains("`caller_rate`"), "{refused:?}");
        }
        assert!(call(&other, "sign").is_ok());
        let refused = call(&other, "sign").expect_err("fourth call to the group should be refused");
        assert!(refused.message.contains("`group_rate`") && refused.retry_after.is_some(), "{refused:?}");
        assert!(
            call(&named("third"), "").is_ok(),
            "call without a group should not count against a group rate"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn call_refused_by_other_limit_does_not_consume_caller_rate() {
        let limits = RateLimits { caller_per_second: 2, caller_in_flight: 1, group_per_second: 1 };
        let (limiter, caller) = (CallLimiter::new(limits), named("shop"));
        let mut calls = CallsInFlight::default();
        assert!(limiter.begin(&caller, "default", "sign", &mut calls).is_ok());
        for limit in ["`caller_in_flight`", "`group_rate`"] {
            for _ in 0..3 {
                let refused = limiter.begin(&caller, "default", "sign", &mut calls).expect_err(limit);
                assert!(refused.message.contains(limit), "{refused:?}");
            }
            calls.end_one();
        }
        assert!(limiter.begin(&caller, "default", "doors", &mut calls).is_ok());
    }

    #[test]
    fn calls_in_flight_count_until_they_end_or_are_dropped() {
        let limiter = CallLimiter::new(RateLimits { caller_in_flight: 2, ..RateLimits::default() });
        let caller = Identity::everybody();
        let begin = |calls: &mut CallsInFlight| limiter.begin(&caller, "default", "sign", calls).is_ok();
        let (mut stream, mut single) = (CallsInFlight::default(), CallsInFlight::default());
        assert!(begin(&mut stream) && begin(&mut single) && !begin(&mut stream));
        drop(single);
        assert!(begin(&mut stream) && !begin(&mut stream));
        stream.end_one();
        assert!(begin(&mut stream));
        drop(stream);
        let mut late = CallsInFlight::default();
        assert!(begin(&mut late) && begin(&mut late) && !begin(&mut late));
    }

    #[test]
    fn callers_are_not_tracked_without_limit() {
        assert!(CallLimiter::new(RateLimits::default()).tables.is_none());
        let limiter = CallLimiter::new(RateLimits { group_per_second: 1, ..RateLimits::default() });
        let mut calls = CallsInFlight::default();
        assert!(limiter.begin(&Identity::everybody(), "default", "", &mut calls).is_ok());
        assert!(calls.caller.is_none());
    }
}
