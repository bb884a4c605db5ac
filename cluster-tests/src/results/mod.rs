//! Aggregates measurements and writes them to `bench/results.md`.

mod figures;
pub(crate) mod provenance;
mod run_stats;
mod torture;
mod trend;

#[cfg(test)]
pub(crate) use figures::current_section;
pub use figures::write_section;
pub use provenance::{Provenance, check_origin};
pub use run_stats::{RunStats, ScenarioStats, TortureResult};
pub use torture::{HEADING, check_section, section, table, verdict};
pub use trend::Trend;
