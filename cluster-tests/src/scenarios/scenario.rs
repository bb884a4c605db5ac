//! A scenario of the failure matrix.

use std::{fmt, time::Duration};

use futures::future::LocalBoxFuture;

use super::RunReport;
use crate::testbed::{Environment, TestBed};

/// A scenario of the failure matrix.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Its number in the matrix.
    pub number: u8,
    /// What happens.
    pub event: &'static str,
    /// Its environments. Runs use them in turn.
    pub environments: &'static [Environment],
    /// How many valid runs a long test needs.
    pub valid_runs_wanted: u32,
    /// Limits of its samples. `torture` checks them over many runs of release builds; tests do not.
    pub targets: &'static [Target],
    /// Makes it happen once and checks what follows. An error is a failure of the harness, or something
    /// that should have happened and did not.
    pub run_once: for<'a> fn(&'a mut TestBed) -> LocalBoxFuture<'a, anyhow::Result<RunReport>>,
}

/// The most that samples of a name may be: their p99 from 100 samples on, their maximum below.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Target {
    /// The samples.
    pub sample: &'static str,
    /// The most.
    pub most: Limit,
}

/// The most that samples may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Limit {
    /// So long.
    Of(Duration),
    /// So many times as long as other samples of the scenario.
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
