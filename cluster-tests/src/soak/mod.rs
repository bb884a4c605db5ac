//! The soak test, which detects resource leaks.
//!
//! It measures three idle nodes, churns devices, callers, administrators and nodes for an hour, and
//! measures again. Every node's usage must return to its baseline, within a tolerance.
//!
//! `churn` generates the workload, `idle` waits for it to drain, `usage` samples a node and
//! `comparison` applies the tolerances.

mod churn;
mod comparison;
mod idle;
mod progress;
pub mod report;
mod run;
mod usage;

use std::time::Duration;

pub use churn::ChurnEvent;
pub use comparison::{Comparison, compare};
pub use report::{HEADING, check_section, report, section};
pub use run::{Soak, SoakReport, cluster_plan};
pub use usage::{NodeUsage, Resource};

/// Timeout for a node to stop or the cluster to recover, with a wide margin for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(180);
