//! The registration policy.

use std::time::Duration;

use crate::limits::RECORD_TTL;

/// Determines which devices may attach.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum RegistrationMode {
    /// Any device may attach. Its first attach creates its record.
    #[default]
    Open,
    /// Only devices with a record or an enrolled key may attach. Records do not expire in this
    /// mode, because their devices could not attach again.
    Known,
}

/// Determines which devices may attach and how long unused records are kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RegistrationPolicy {
    pub registration: RegistrationMode,
    /// How long a device-owned record is kept after its last session, in whole milliseconds.
    pub record_ttl: Duration,
}

impl Default for RegistrationPolicy {
    fn default() -> Self {
        Self { registration: RegistrationMode::default(), record_ttl: RECORD_TTL }
    }
}
