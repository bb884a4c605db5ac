//! The definition of a fault scenario and its timing targets.

use std::{fmt, time::Duration};

use futures::future::LocalBoxFuture;

use super::RunReport;
use crate::testbed::{Environment, TestBed};

/// A fault to inject into a cluster, with the checks and timing targets that apply to it.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// The number that identifies the scenario in reports and on the command line.
    pub number: u8,
    /// A short description of the fault.
    pub event: &'static str,
    /// The environments that successive runs rotate through.
    pub environments: &'static [Environment],
    /// The number of valid runs that `torture` requires.
    pub valid_runs_wanted: u32,
    /// Timing targets. `torture` checks them over many runs of release builds; tests do not.
    pub targets: &'static [Target],
    /// Injects the fault once and checks the result. An error means that the harness failed or an
    /// expected event did not occur.
    pub run_once: for<'a> fn(&'a mut TestBed) -> LocalBoxFuture<'a, anyhow::Result<RunReport>>,
}

/// An upper bound on the p99 of a kind of sample, or on the maximum if there are fewer than 100
/// samples.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The name of the samples.
    pub sample: &'static str,
    pub most: Limit,
}

/// The upper bound of a target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// An absolute duration.
    Of(Duration),
    /// A multiple of the scenario's samples with the given name.
    Times(u32, &'static str),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { sample, most } = self;
        match most {
            Limit::Of(most) => write!(f, "{sample} at most {most:?}"),
            Limit::Times(times, other) => write!(f, "{sample} at most {times} times {other}"),
        }
    }
}
