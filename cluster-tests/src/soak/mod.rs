//! The soak test, which detects resource leaks.
//!
//! It measures three idle nodes, churns devices, callers, administrators and nodes for two hours,
//! and measures again. Every node's usage must level off under the load, and then return to its
//! baseline.
//!
//! `churn` generates the workload, and `usage` samples a node. `progress` records the samples under
//! load, which `levelling` checks. `idle` takes those of idle nodes, which `comparison` checks.

mod churn;
mod comparison;
mod idle;
mod levelling;
mod progress;
pub mod report;
mod run;
mod usage;

use std::time::Duration;

pub use churn::ChurnEvent;
pub use comparison::{Comparison, compare};
pub use levelling::Levelling;
pub use report::report;
pub use run::{Soak, SoakReport, cluster_plan};
pub use usage::{NodeUsage, Resource};

/// Timeout for a node to stop or the cluster to recover, with a wide margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
