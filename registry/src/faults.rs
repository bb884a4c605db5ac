//! All failpoints of the workspace: faults that tests inject into a running node, and protections
//! that they turn off.
//!
//! Development builds have them, so that tests need no node of their own. A release build has none
//! without the feature `fault-injection`: [`is_on`] is constant there, and the program contains
//! nothing of this. In a simulated node the simulation decides instead.

#[cfg(any(debug_assertions, feature = "fault-injection"))]
mod switches;
#[cfg(not(any(debug_assertions, feature = "fault-injection")))]
#[path = "faults/no_switches.rs"]
mod switches;

use std::{io, ops::Range, thread, time::Duration};

pub use switches::is_on;
pub(crate) use switches::lease_clock;
#[cfg(any(debug_assertions, feature = "fault-injection"))]
pub(crate) use switches::released;

/// The time that a slow disk takes for a sync.
const SLOW_SYNC: Duration = Duration::from_millis(500);
/// The time by which a slow follower is late. It varies, so that any of several may be the last.
const SLOW_APPLY: Range<Duration> = Duration::from_millis(50)..Duration::from_millis(150);
/// The jump of the wall clock.
const CLOCK_JUMP: Duration = Duration::from_secs(3_600);
/// How often a blocked operation checks its failpoint.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// A fault or a missing protection that a test can switch on in a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failpoint {
    /// Syncs of the log, and of the node's disk probe, take 500 ms.
    SyncsSlow,
    /// Syncs of the log block.
    SyncsStuck,
    /// Syncs of the log fail with `EIO`.
    SyncsFail,
    /// The node neither sends nor receives Raft messages, heartbeats and proposals. Links between
    /// nodes work.
    RaftCut,
    /// The node has no links to other nodes, so that no calls are forwarded. Raft works.
    LinksCut,
    /// The wall clock for log entries is an hour ahead.
    ClockAhead,
    /// The clock for leases loses a ninth of the time, which their margin allows.
    ClockSlow,
    /// The node does not propose opens and closes of sessions.
    BatchesHeld,
    /// The node applies what another node has committed 50 to 150 ms late.
    AppliesSlow,
    /// Protection off: a forwarded call goes to the device's present session, also if that has
    /// another epoch.
    EpochUnchecked,
    /// Protection off: a close ends the device's present session, also if that has another epoch.
    ClosesUnconditional,
    /// Protection off: a repeated idempotent call runs again.
    Repeats,
    /// Protection off: the log acknowledges writes without a sync.
    SyncsSkipped,
    /// Protection off: the node never considers its lease lapsed.
    LeaseUnwatched,
    /// Protection off: the node uses its lease up to the end, without the margin.
    MarginOff,
    /// Protection off: a call that may have run is sent again, also if it is not idempotent.
    UnknownRetried,
    /// Protection off: a call stays counted after its caller is gone.
    PendingLeaked,
}

impl Failpoint {
    /// All of them.
    pub const ALL: [Self; 17] = [
        Self::SyncsSlow,
        Self::SyncsStuck,
        Self::SyncsFail,
        Self::RaftCut,
        Self::LinksCut,
        Self::ClockAhead,
        Self::ClockSlow,
        Self::BatchesHeld,
        Self::AppliesSlow,
        Self::EpochUnchecked,
        Self::ClosesUnconditional,
        Self::Repeats,
        Self::SyncsSkipped,
        Self::LeaseUnwatched,
        Self::MarginOff,
        Self::UnknownRetried,
        Self::PendingLeaked,
    ];

    /// Its name in the file that switches failpoints on.
    pub const fn word(self) -> &'static str {
        match self {
            Self::SyncsSlow => "syncs-slow",
            Self::SyncsStuck => "syncs-stuck",
            Self::SyncsFail => "syncs-fail",
            Self::RaftCut => "raft-cut",
            Self::LinksCut => "links-cut",
            Self::ClockAhead => "clock-ahead",
            Self::ClockSlow => "clock-slow",
            Self::BatchesHeld => "batches-held",
            Self::AppliesSlow => "applies-slow",
            Self::EpochUnchecked => "epoch-unchecked",
            Self::ClosesUnconditional => "closes-unconditional",
            Self::Repeats => "repeats",
            Self::SyncsSkipped => "syncs-skipped",
            Self::LeaseUnwatched => "lease-unwatched",
            Self::MarginOff => "margin-off",
            Self::UnknownRetried => "unknown-retried",
            Self::PendingLeaked => "pending-leaked",
        }
    }

    /// True if it turns a protection off. The others inject faults that the node is protected from.
    pub const fn is_protection_off(self) -> bool {
        match self {
            Self::SyncsSlow
            | Self::SyncsStuck
            | Self::SyncsFail
            | Self::RaftCut
            | Self::LinksCut
            | Self::ClockAhead
            | Self::ClockSlow
            | Self::BatchesHeld
            | Self::AppliesSlow => false,
            Self::EpochUnchecked
            | Self::ClosesUnconditional
            | Self::Repeats
            | Self::SyncsSkipped
            | Self::LeaseUnwatched
            | Self::MarginOff
            | Self::UnknownRetried
            | Self::PendingLeaked => true,
        }
    }
}

/// The environment variable with the path of the file that lists the failpoints to switch on,
/// separated by white space. The node reads the file many times a second, and writes the names that
/// it knows to the same path with `.seen`.
pub const FILE_VARIABLE: &str = "FAULT_INJECTION_FILE";

/// The time by which the wall clock is ahead.
pub(crate) fn clock_ahead() -> Duration {
    if is_on(Failpoint::ClockAhead) { CLOCK_JUMP } else { Duration::ZERO }
}

/// Injects the delay of a slow follower; await it before entries of another node are applied.
pub(crate) async fn before_apply() {
    if is_on(Failpoint::AppliesSlow) {
        tokio::time::sleep(rand::random_range(SLOW_APPLY)).await;
    }
}

/// Injects the faults of a sync; call it before one. Blocks.
///
/// # Errors
/// `EIO` while [`Failpoint::SyncsFail`] is on.
pub fn before_sync() -> io::Result<()> {
    if is_on(Failpoint::SyncsSlow) {
        thread::sleep(SLOW_SYNC);
    }
    while is_on(Failpoint::SyncsStuck) {
        thread::sleep(CHECK_EVERY);
    }
    if is_on(Failpoint::SyncsFail) {
        return Err(rustix::io::Errno::IO.into());
    }
    Ok(())
}
