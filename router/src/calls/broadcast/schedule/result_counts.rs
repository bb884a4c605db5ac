//! Counts a broadcast's results for its summary.

use crate::model::outcome::{Outcome, Reason};

/// Number of replies, and number of failures by outcome and by reason.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ResultCounts {
    answered: u64,
    outcomes: [u64; Outcome::ALL.len()],
    reasons: [u64; Reason::ALL.len()],
}

impl Default for ResultCounts {
    fn default() -> Self {
        Self { answered: 0, outcomes: [0; Outcome::ALL.len()], reasons: [0; Reason::ALL.len()] }
    }
}

impl ResultCounts {
    pub(crate) fn answered(&mut self) {
        self.answered += 1;
    }

    pub(crate) fn failed(&mut self, reason: Reason, outcome: Outcome) {
        self.outcomes[outcome as usize] += 1;
        self.reasons[reason as usize] += 1;
    }

    /// Returns the number of devices that replied.
    pub(crate) fn answers(&self) -> u64 {
        self.answered
    }

    /// Returns the number of devices whose call failed with `outcome`.
    pub(crate) fn failures(&self, outcome: Outcome) -> u64 {
        self.outcomes[outcome as usize]
    }

    /// Returns each failure reason that occurred, with its count.
    pub(crate) fn reasons(&self) -> impl Iterator<Item = (Reason, u64)> + '_ {
        Reason::ALL
            .into_iter()
            .map(|reason| (reason, self.reasons[reason as usize]))
            .filter(|(_, count)| *count > 0)
    }

    /// Returns the total number of replies and failures.
    #[cfg(test)]
    pub(crate) fn results(&self) -> u64 {
        self.answered + self.outcomes.iter().sum::<u64>()
    }
}
