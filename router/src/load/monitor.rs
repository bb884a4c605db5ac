//! Holds the node's current load, as measured by `load_sampler`, and sheds work when it is too
//! high.

use std::{
    sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering},
    time::Duration,
};

use super::pressure::{Work, retry_after};
use crate::{
    history::{activity::CallTotals, durations::DurationCounts},
    metrics::Metrics,
    model::outcome::{Failure, Reason},
};

/// The node's pressure, call counters and call completion rate.
#[derive(Debug, Default)]
pub(crate) struct LoadMonitor {
    percent: AtomicU32,
    ended: DurationCounts,
    failed: AtomicU64,
    refused: AtomicU64,
    per_second: AtomicU64,
    has_delivered: AtomicBool,
}

impl LoadMonitor {
    /// Returns the node's pressure, from 0 to 100.
    pub(crate) fn percent(&self) -> u32 {
        self.percent.load(Ordering::Relaxed)
    }

    /// Records the end of an admitted call, whether it succeeded or failed.
    pub(crate) fn call_ended(&self, took: Duration) {
        self.ended.count(took);
    }

    /// Records that an admitted call failed, in addition to [`Self::call_ended`].
    pub(crate) fn call_failed(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a call that was refused before admission.
    pub(crate) fn call_refused(&self) {
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// Records that a call from any node was written to a local device.
    pub(crate) fn call_delivered(&self) {
        // Reading first keeps the cache line shared between threads.
        if !self.has_delivered.load(Ordering::Relaxed) {
            self.has_delivered.store(true, Ordering::Relaxed);
        }
    }

    /// Returns whether a call has been delivered since this method last ran.
    pub(crate) fn take_has_delivered(&self) -> bool {
        self.has_delivered.swap(false, Ordering::Relaxed)
    }

    /// Returns the number of admitted calls that have ended.
    pub(crate) fn calls_ended(&self) -> u64 {
        self.ended.total()
    }

    /// Returns a snapshot of the call counters.
    pub(crate) fn totals(&self) -> CallTotals {
        CallTotals {
            ended: self.ended.read(),
            failed: self.failed.load(Ordering::Relaxed),
            refused: self.refused.load(Ordering::Relaxed),
        }
    }

    /// Stores the latest pressure and call completion rate.
    pub(crate) fn measured(&self, percent: u32, calls_per_second: u64) {
        self.percent.store(percent, Ordering::Relaxed);
        self.per_second.store(calls_per_second, Ordering::Relaxed);
    }

    /// Admits `work` unless the pressure is too high for its priority.
    ///
    /// # Errors
    /// Returns `OVERLOADED` with a retry delay based on `backlog`, the number of calls in flight.
    pub(crate) fn take_on(&self, work: Work, backlog: usize, metrics: &Metrics) -> Result<(), Failure> {
        self.check(work, backlog).inspect_err(|_| metrics.shed(work))
    }

    /// Like [`Self::take_on`], but does not count a refusal.
    pub(crate) fn check(&self, work: Work, backlog: usize) -> Result<(), Failure> {
        if work.is_taken_at(self.percent()) {
            return Ok(());
        }
        Err(self.overloaded(backlog, "the node is overloaded"))
    }

    /// Returns an `OVERLOADED` failure whose retry delay is the estimated time to complete a tenth
    /// of `backlog`.
    pub(crate) fn overloaded(&self, backlog: usize, message: &'static str) -> Failure {
        let per_second = self.per_second.load(Ordering::Relaxed);
        let wait = retry_after(backlog as u64 / 10, per_second);
        Failure::not_executed(Reason::Overloaded, message).retry_after(wait)
    }
}
