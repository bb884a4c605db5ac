//! Observations of a device's session.

use std::time::Duration;

/// An operation on a device's session, with its result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Observation {
    /// The device received confirmation of a session with this epoch.
    Opened(u64),
    /// An attach that got no response. It may take effect at any later time, or never.
    MaybeOpened,
    /// The session with this epoch was closed on request. Unacknowledged closes are not recorded,
    /// because a session may end at any time anyway.
    Closed(u64),
    /// A linearizable read returned this epoch, or `None` if the device had no session.
    Read(Option<u64>),
}

/// An observation that was true at some instant between `from` and `to`. Times are relative to the
/// start of the run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnershipRecord {
    pub device_id: String,
    /// When the request was sent.
    pub from: Duration,
    /// When the response arrived.
    pub to: Duration,
    pub observation: Observation,
}
