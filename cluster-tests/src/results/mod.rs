//! Aggregates the measurements of `torture` and the soak test.

mod run_stats;
mod torture;
mod trend;

pub use run_stats::{RunStats, ScenarioStats, TortureResult};
pub use torture::{table, verdict};
pub use trend::Trend;
