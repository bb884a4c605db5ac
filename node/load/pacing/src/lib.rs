//! Schedules the calls of open-loop load tests, for `rollcall bench`, the benchmarks and the tests.
//!
//! This crate is separate from `rollcall-load`, which depends on the server, so that a change in
//! the server does not recompile the test harness.

pub mod pace;
pub mod schedule;

mod limits {
    use std::time::Duration;

    /// The capacity of the channel of due times: a few milliseconds' worth at the highest rate.
    pub(crate) const DUE_CALLS: usize = 4_096;
    /// The longest sleep of the pacing thread, which bounds how long the thread keeps running after
    /// the receiver is dropped.
    pub(crate) const PACE_SLEEP: Duration = Duration::from_millis(100);
}
