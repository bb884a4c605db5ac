//! Computes call deadlines. The arrival time is taken before the request body is read, so a slow
//! upload counts against the timeout.

use std::time::Duration;

use tokio::time::Instant;

use crate::{config::CallLimits, limits};

/// The arrival time and transport deadline of a request.
#[derive(Debug, Clone, Copy)]
pub struct Arrival {
    /// When the request headers were received.
    pub at: Instant,
    /// The transport-level deadline, such as `grpc-timeout`, if the caller set one.
    pub deadline: Option<Instant>,
}

impl Arrival {
    /// Records a request that arrives now, with the transport-level `timeout`.
    pub fn now(timeout: Option<Duration>) -> Self {
        let at = Instant::now();
        Self { at, deadline: timeout.and_then(|timeout| at.checked_add(timeout)) }
    }

    /// Returns the call's deadline: the earliest of the transport deadline, `timeout` and
    /// `max_timeout`. If the caller set no timeout, `default_timeout` applies.
    ///
    /// The transport deadline is moved slightly earlier, so that the failure with its timing
    /// details reaches the caller before the caller's own timer fires.
    pub fn call_deadline(&self, timeout: Option<Duration>, limits: &CallLimits) -> Instant {
        self.deadline_within(timeout, limits.default_timeout, limits.max_timeout)
    }

    /// Like [`Self::call_deadline`], but with explicit default and maximum timeouts.
    pub fn deadline_within(&self, timeout: Option<Duration>, default: Duration, max: Duration) -> Instant {
        let by_transport = self.deadline.map(|deadline| deadline.saturating_duration_since(self.at));
        let by_transport = by_transport.map(|budget| {
            budget.saturating_sub((budget / limits::DEADLINE_SLACK_SHARE).min(limits::DEADLINE_SLACK))
        });
        let asked = [by_transport, timeout].into_iter().flatten().min();
        self.at + asked.unwrap_or(default).min(max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> CallLimits {
        CallLimits {
            default_timeout: Duration::from_secs(30),
            max_timeout: Duration::from_secs(300),
            drain_overtime: Duration::ZERO,
            max_payload_bytes: 1024,
        }
    }

    fn budget(transport: Option<u64>, timeout: Option<u64>) -> Duration {
        let arrival = Arrival::now(transport.map(Duration::from_secs));
        arrival.call_deadline(timeout.map(Duration::from_secs), &limits()) - arrival.at
    }

    #[test]
    fn budget_is_minimum_of_deadline_timeout_and_maximum() {
        assert_eq!(budget(None, None), Duration::from_secs(30));
        assert_eq!(budget(None, Some(5)), Duration::from_secs(5));
        assert_eq!(budget(None, Some(60)), Duration::from_secs(60));
        assert_eq!(budget(None, Some(900)), Duration::from_secs(300));
        assert_eq!(budget(Some(60), Some(5)), Duration::from_secs(5));
        assert_eq!(budget(Some(60), None), Duration::from_secs(60) - limits::DEADLINE_SLACK);
        assert_eq!(budget(Some(9_000), None), Duration::from_secs(300));
        assert_eq!(budget(Some(0), None), Duration::ZERO);
    }

    #[test]
    fn outcome_reaches_a_distant_caller_before_its_deadline() {
        let round_trip = Duration::from_millis(80);
        let latest_response =
            budget(Some(1), None) + rollcall_router::limits::STAGE_REPORT_TIMEOUT + round_trip;
        assert!(latest_response < Duration::from_secs(1), "{latest_response:?}");
    }

    #[test]
    fn short_deadline_gets_proportional_slack() {
        let arrival = Arrival::now(Some(Duration::from_millis(100)));
        assert_eq!(arrival.call_deadline(None, &limits()) - arrival.at, Duration::from_micros(87_500));
    }
}
