//! Schedules the calls of an open loop, for `rollcall bench`, the benchmarks and the tests.
//!
//! This is separate from `rollcall-load`, which depends on the server, so that a change in the
//! server does not recompile the test harness.

pub mod pace;
pub mod schedule;

mod limits {
    use std::time::Duration;

    /// The most due calls that wait for the reader: a few milliseconds' worth at the highest rate.
    pub(crate) const DUE_CALLS: usize = 4_096;
    /// The longest sleep of the pacing thread, which bounds how long it outlives its reader.
    pub(crate) const PACE_SLEEP: Duration = Duration::from_millis(100);
}
