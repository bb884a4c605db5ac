//! Events that a subscriber has missed.

use std::ops::AddAssign;

/// A number of dropped events, and whether an unknown number of others may be missing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Loss {
    pub(crate) events: u64,
    pub(crate) has_gap: bool,
}

impl Loss {
    pub(crate) const GAP: Self = Self { events: 0, has_gap: true };

    pub(crate) fn of(events: u64) -> Self {
        Self { events, has_gap: false }
    }

    pub(crate) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

impl AddAssign for Loss {
    fn add_assign(&mut self, other: Self) {
        self.events = self.events.saturating_add(other.events);
        self.has_gap = self.has_gap || other.has_gap;
    }
}
