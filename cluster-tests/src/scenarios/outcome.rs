//! The report of one scenario run.

use std::time::Duration;

use super::{Limit, Target};
use crate::invariants::Violation;

/// Whether a run exercised its scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Validity {
    /// The fault took effect.
    Valid,
    /// The fault had no effect, for the given reason.
    Inconclusive(String),
}

impl Validity {
    /// Returns `Valid` if `valid` is true, and otherwise `Inconclusive` with the reason from
    /// `why_not`.
    pub fn when(valid: bool, why_not: impl FnOnce() -> String) -> Self {
        if valid { Self::Valid } else { Self::Inconclusive(why_not()) }
    }
}

/// A measured time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// The name by which targets refer to the sample.
    pub name: &'static str,
    pub took: Duration,
}

/// The validity, violations and measurements of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    pub validity: Validity,
    pub violations: Vec<Violation>,
    pub samples: Vec<Sample>,
    pub counts: Vec<Count>,
}

/// A count with its total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    pub name: &'static str,
    /// The number of matching items.
    pub counted: u64,
    /// The total number of items.
    pub of: u64,
}

impl RunReport {
    /// Creates a report without measurements.
    pub fn new(validity: Validity, violations: Vec<Violation>) -> Self {
        Self { validity, violations, samples: Vec::new(), counts: Vec::new() }
    }

    /// Adds samples under `name`.
    #[must_use]
    pub fn measured(mut self, name: &'static str, took: impl IntoIterator<Item = Duration>) -> Self {
        self.samples.extend(took.into_iter().map(|took| Sample { name, took }));
        self
    }

    /// Returns the longest sample that exceeds its absolute target, if any.
    pub fn above(&self, targets: &[Target]) -> Option<Sample> {
        let is_above = |sample: &&Sample| {
            let applies = |target: &&Target| target.sample == sample.name;
            targets
                .iter()
                .filter(applies)
                .any(|target| matches!(target.most, Limit::Of(most) if sample.took > most))
        };
        self.samples.iter().filter(is_above).max_by_key(|sample| sample.took).copied()
    }

    /// Adds a count and its total under `name`.
    #[must_use]
    pub fn counted(mut self, name: &'static str, counted: usize, of: usize) -> Self {
        self.counts.push(Count { name, counted: counted as u64, of: of as u64 });
        self
    }
}
