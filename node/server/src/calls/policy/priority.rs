//! The `priority` rule, which sheds low-priority calls first when a node is under load.

use crate::limits::LOW_PRIORITY_PRESSURE;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Priority {
    High,
    Low,
}

impl Priority {
    /// Returns whether calls of this priority are refused at a load of `pressure` percent.
    pub(super) fn is_refused_at(self, pressure: u32) -> bool {
        match self {
            // High-priority calls are refused only by the router's own overload protection.
            Self::High => false,
            Self::Low => pressure >= LOW_PRIORITY_PRESSURE,
        }
    }
}
