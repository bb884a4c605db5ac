//! The load generator behind `rollcall bench`.
//!
//! # Running a test
//!
//! A `call_mix` chooses what each call contains, and a `schedule` determines when it is due. `pace`
//! emits the due times from a dedicated thread, and `run` sends each call through a `caller` over
//! gRPC or HTTP. `devices` optionally simulates the devices that reply.
//!
//! A test with a rate is open-loop: calls become due whether or not earlier calls have completed,
//! and latency is measured from the due time rather than from the time of sending. A stalled
//! cluster therefore shows up in the percentiles instead of slowing the test down (this avoids
//! coordinated omission). Without a rate the test is closed-loop, with a fixed number of calls in
//! flight.
//!
//! # Results
//!
//! `measured` aggregates completed calls into counters and histograms of bounded size, which a
//! `report` stores in a form that can be merged. `expectation` checks a report against thresholds,
//! and `summary` and `page` render it as text and HTML. These modules perform no I/O.
//!
//! In a distributed test, `machines` and `team` let several processes find each other through the
//! cluster under test, agree on a start time and exchange their reports.
//!
//! Nodes do not use this crate. The project's own benchmarks use its pacing.

pub mod call_mix;
pub mod caller;
mod chart;
pub mod device_group;
pub mod device_ids;
pub mod devices;
pub mod distribution;
pub mod expectation;
pub mod interrupt;
pub mod latencies;
pub mod limits;
pub mod load_file;
pub mod machines;
pub mod measured;
mod moments;
pub mod page;
pub mod replay;
pub mod report;
pub mod run;
pub mod summary;
pub mod target_cluster;
mod team;

pub use rollcall_pacing::{pace, schedule};
