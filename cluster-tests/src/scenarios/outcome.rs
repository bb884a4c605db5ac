//! How one run of a scenario went.

use std::time::Duration;

use super::{Limit, Target};
use crate::invariants::Violation;

/// Tells whether a run shows anything about its scenario.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Validity {
    /// The fault met what it was to meet.
    Valid,
    /// It did not, and the run shows nothing. This is why.
    Inconclusive(String),
}

impl Validity {
    /// Valid if the fault has met something; otherwise `why_not` says what is missing.
    pub fn when(valid: bool, why_not: impl FnOnce() -> String) -> Self {
        if valid { Self::Valid } else { Self::Inconclusive(why_not()) }
    }
}

/// A measured time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sample {
    /// What.
    pub name: &'static str,
    /// How long it took.
    pub took: Duration,
}

/// How one run of a scenario went.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunReport {
    /// Tells whether the run shows anything.
    pub validity: Validity,
    /// What was broken.
    pub violations: Vec<Violation>,
    /// What was measured.
    pub samples: Vec<Sample>,
    /// Counts, each with its total.
    pub counts: Vec<Count>,
}

/// A count with its total.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Count {
    /// What was counted.
    pub name: &'static str,
    /// How many of them.
    pub counted: u64,
    /// How many there were.
    pub of: u64,
}

impl RunReport {
    /// A run with these violations and no samples yet.
    pub fn new(validity: Validity, violations: Vec<Violation>) -> Self {
        Self { validity, violations, samples: Vec::new(), counts: Vec::new() }
    }

    /// Adds what was measured.
    #[must_use]
    pub fn measured(mut self, name: &'static str, took: impl IntoIterator<Item = Duration>) -> Self {
        self.samples.extend(took.into_iter().map(|took| Sample { name, took }));
        self
    }

    /// The longest sample that is longer than a target of its own.
    pub fn above(&self, targets: &[Target]) -> Option<Sample> {
        let is_above = |sample: &&Sample| {
            let its = |target: &&Target| target.sample == sample.name;
            targets
                .iter()
                .filter(its)
                .any(|target| matches!(target.most, Limit::Of(most) if sample.took > most))
        };
        self.samples.iter().filter(is_above).max_by_key(|sample| sample.took).copied()
    }

    /// Adds what was counted.
    #[must_use]
    pub fn counted(mut self, name: &'static str, counted: usize, of: usize) -> Self {
        self.counts.push(Count { name, counted: counted as u64, of: of as u64 });
        self
    }
}
