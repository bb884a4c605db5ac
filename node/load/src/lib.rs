//! Load for a cluster: `rollcall bench`.
//!
//! Most of it decides and computes, without I/O: which call comes next and when (`call_mix`, `schedule`), what was measured (`measured`,
//! `report`) and what that means (`expectation`, `summary`, `page`). `run` makes the calls by a `caller`, `pace` keeps their time, and
//! `devices` simulates who answers them, `machines` and `team` find others that measure at the same time. No node uses any of
//! this; the project's own benchmarks keep time by it.

#![allow(missing_docs, reason = "only the CLI and the benchmarks use this crate")]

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
