//! The rate at which a node admits devices, which follows its spare CPU time.
//!
//! Everything that a new device costs comes after its admission: the TLS handshake, the attach and
//! its Raft entry. Pacing the admissions therefore paces all of them.
//!
//! The rate starts at its minimum, which guarantees that a fleet returns even to a saturated node.
//! While devices are waiting, it is scaled so that the runtime's workers are busy for
//! [`CONNECT_UTILIZATION`] of the time. Calls count towards that share, so they displace admissions.
//! So do other processes and CPU quotas, because a worker that is preempted counts as busy. A node
//! without calls has nothing to leave room for, and goes up to [`IDLE_CONNECT_UTILIZATION`].

use std::{ops::RangeInclusive, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::limits::{
    CONNECT_RATE_MEMORY, CONNECT_RATE_PERIOD, CONNECT_UTILIZATION, IDLE_CONNECT_UTILIZATION,
};

/// The largest increase of the rate in one period.
const MAX_GROWTH: f64 = 1.2;
/// How much faster than the current rate refused devices return. It bounds the repeated refusals.
const RETRY_FACTOR: u32 = 3;

/// A limit on admissions per second. Clones share the limit, but each user counts its own admissions.
#[derive(Debug, Clone)]
pub struct ConnectRate(Arc<Mutex<Controller>>);

impl ConnectRate {
    /// Creates a rate that varies within `range`.
    pub fn new(range: RangeInclusive<u32>) -> Self {
        Self(Arc::new(Mutex::new(Controller::new(range))))
    }

    /// Returns the current rate.
    pub fn per_second(&self, now: Instant) -> u32 {
        self.0.lock().per_second(now)
    }

    /// Returns the rate at which refused devices should return. If they returned at the current rate,
    /// it would have no reason to rise.
    pub fn retries_per_second(&self, now: Instant) -> u32 {
        let controller = self.0.lock();
        controller.per_second(now).saturating_mul(RETRY_FACTOR).min(*controller.range.end())
    }

    /// Reports that the rate is delaying a device, and adapts it to the load of the current runtime.
    pub fn adapt(&self, now: Instant) {
        self.0.lock().adapt(now, mean_busy_time);
    }

    /// Reports whether the node is serving calls.
    pub fn set_serving_calls(&self, is_serving: bool) {
        self.0.lock().is_serving_calls = is_serving;
    }

    /// Returns the latest report of [`Self::set_serving_calls`].
    pub fn is_serving_calls(&self) -> bool {
        self.0.lock().is_serving_calls
    }

    pub(crate) fn minimum(&self) -> u32 {
        *self.0.lock().range.start()
    }
}

/// Returns how long the average worker of the current runtime has been busy since it started.
#[cfg(target_has_atomic = "64")]
fn mean_busy_time() -> Option<Duration> {
    let metrics = tokio::runtime::Handle::current().metrics();
    let workers = metrics.num_workers();
    let total: Duration = (0..workers).map(|worker| metrics.worker_total_busy_duration(worker)).sum();
    total.checked_div(workers.try_into().ok()?)
}

/// Agents link this crate on platforms where tokio has no such metric.
#[cfg(not(target_has_atomic = "64"))]
fn mean_busy_time() -> Option<Duration> {
    None
}

#[derive(Debug)]
struct Controller {
    range: RangeInclusive<u32>,
    period: Option<Period>,
    is_serving_calls: bool,
}

/// A period with a constant rate.
#[derive(Debug, Clone, Copy)]
struct Period {
    start: Instant,
    /// The workers' mean busy time at `start`.
    busy: Duration,
    per_second: u32,
}

impl Controller {
    fn new(range: RangeInclusive<u32>) -> Self {
        Self { range, period: None, is_serving_calls: true }
    }

    fn current(&self, now: Instant) -> Option<Period> {
        self.period.filter(|period| now < period.start + CONNECT_RATE_MEMORY)
    }

    fn per_second(&self, now: Instant) -> u32 {
        self.current(now).map_or(*self.range.start(), |period| period.per_second)
    }

    fn adapt(&mut self, now: Instant, busy: impl FnOnce() -> Option<Duration>) {
        let previous = self.current(now);
        if previous.is_some_and(|period| now < period.start + CONNECT_RATE_PERIOD) {
            return;
        }
        let Some(busy) = busy() else { return };
        let target = if self.is_serving_calls { CONNECT_UTILIZATION } else { IDLE_CONNECT_UTILIZATION };
        let scaled = previous.map_or(0, |period| {
            let utilization = busy.saturating_sub(period.busy).div_duration_f64(now - period.start);
            (f64::from(period.per_second) * (target / utilization).min(MAX_GROWTH)) as u32
        });
        let per_second = scaled.min(*self.range.end()).max(*self.range.start());
        self.period = Some(Period { start: now, busy, per_second });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A node at which devices are always waiting.
    struct Node {
        controller: Controller,
        now: Instant,
        busy: Duration,
    }

    impl Node {
        fn new(range: RangeInclusive<u32>) -> Self {
            Self { controller: Controller::new(range), now: Instant::now(), busy: Duration::ZERO }
        }

        /// Returns the rate after `periods` in which calls take a share of the CPUs, and each
        /// admission takes 50 µs of all of them.
        fn run(&mut self, periods: u32, calls: f64) -> u32 {
            for _ in 0..periods {
                let admissions = f64::from(self.controller.per_second(self.now)) * 50e-6;
                self.busy += CONNECT_RATE_PERIOD.mul_f64((calls + admissions).min(1.0));
                self.now += CONNECT_RATE_PERIOD;
                self.controller.adapt(self.now, || Some(self.busy));
            }
            self.controller.per_second(self.now)
        }
    }

    #[test]
    fn admissions_take_the_time_that_calls_leave() {
        let mut node = Node::new(1_000..=10_000);
        assert!(node.run(50, CONNECT_UTILIZATION - 0.25).abs_diff(5_000) < 10);
        assert!(node.run(50, CONNECT_UTILIZATION - 0.1).abs_diff(2_000) < 10);
    }

    #[test]
    fn node_without_calls_admits_more() {
        let mut node = Node::new(1_000..=100_000);
        node.controller.is_serving_calls = false;
        assert!(node.run(50, IDLE_CONNECT_UTILIZATION - 0.5).abs_diff(10_000) < 10);
    }

    #[test]
    fn saturated_node_falls_back_to_the_minimum_in_two_periods() {
        let mut node = Node::new(1_000..=4_000);
        assert_eq!(node.run(50, 0.0), 4_000);
        assert_eq!(node.run(2, 1.0), 1_000);
        assert_eq!(node.run(50, 1.0), 1_000);
    }

    #[test]
    fn retries_exceed_only_a_rate_that_can_rise() {
        assert_eq!(ConnectRate::new(100..=1_000).retries_per_second(Instant::now()), 300);
        assert_eq!(ConnectRate::new(100..=100).retries_per_second(Instant::now()), 100);
    }

    #[test]
    fn next_storm_starts_at_the_minimum() {
        let mut node = Node::new(1_000..=4_000);
        assert_eq!(node.run(50, 0.0), 4_000);
        node.now += CONNECT_RATE_MEMORY;
        assert_eq!(node.run(0, 0.0), 1_000);
        assert_eq!(node.run(1, 0.0), 1_000);
    }
}
