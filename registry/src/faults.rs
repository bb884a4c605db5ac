//! Failpoints for the whole workspace. Tests use them to inject faults into a running node, or to
//! disable a safety mechanism and confirm that the resulting bug is detected.
//!
//! Failpoints are compiled into debug builds, so that tests need no special binary, and into builds
//! with the `fault-injection` feature. In all other builds [`is_on`] is constant `false` and the
//! code is optimized away. In a simulated node, the simulation controls the failpoints.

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

/// The delay added to each sync by [`Failpoint::SyncsSlow`].
const SLOW_SYNC: Duration = Duration::from_millis(500);
/// The delay added to each sync by [`Failpoint::SyncsThrottled`].
const THROTTLED_SYNC: Duration = Duration::from_secs(3);
/// The delay added by [`Failpoint::AppliesSlow`]. It is random, so that any of several slow
/// followers may be the last to apply an entry.
const SLOW_APPLY: Range<Duration> = Duration::from_millis(50)..Duration::from_millis(150);
/// The offset added to the wall clock by [`Failpoint::ClockAhead`].
const CLOCK_JUMP: Duration = Duration::from_secs(3_600);
/// How often a blocked operation polls its failpoint.
const CHECK_EVERY: Duration = Duration::from_millis(5);

/// A fault, or a disabled safety mechanism, that a test can switch on in a running node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failpoint {
    /// Syncs of the log and of the node's disk probe take 500 ms.
    SyncsSlow,
    /// Syncs of the log and of the node's disk probe take 3 s.
    SyncsThrottled,
    /// Syncs of the log block.
    SyncsStuck,
    /// Syncs of the log fail with `EIO`.
    SyncsFail,
    /// Drops Raft messages, heartbeats and proposals in both directions. Links keep working.
    RaftCut,
    /// Cuts the links to other nodes, so that no calls are forwarded. Raft keeps working.
    LinksCut,
    /// The machine's wall clock is one hour ahead.
    ClockAhead,
    /// The clock that times leases loses one second in every nine. The safety margin of a lease
    /// covers this drift.
    ClockSlow,
    /// The node stops proposing session opens and closes.
    BatchesHeld,
    /// The node delays applying entries committed by another node by 50 to 150 ms.
    AppliesSlow,
    /// Unsafe: a forwarded call is delivered to the device's current session regardless of its
    /// epoch.
    EpochUnchecked,
    /// Unsafe: a close ends the device's current session regardless of its epoch.
    ClosesUnconditional,
    /// Unsafe: idempotent calls are not deduplicated.
    Repeats,
    /// Unsafe: the log acknowledges writes without syncing them.
    SyncsSkipped,
    /// Unsafe: the node never considers its lease lapsed.
    LeaseUnwatched,
    /// Unsafe: the node uses its lease until it expires, without the safety margin.
    MarginOff,
    /// Unsafe: a call with an unknown outcome is retried even if it is not idempotent.
    UnknownRetried,
    /// Unsafe: a call still counts as pending after its caller has stopped waiting for it.
    PendingLeaked,
}

impl Failpoint {
    pub const ALL: [Self; 18] = [
        Self::SyncsSlow,
        Self::SyncsThrottled,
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

    /// Returns the failpoint's name in the control file.
    pub const fn word(self) -> &'static str {
        match self {
            Self::SyncsSlow => "syncs-slow",
            Self::SyncsThrottled => "syncs-throttled",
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

    /// Returns whether the failpoint disables a safety mechanism. All others inject faults that the
    /// node must tolerate.
    pub const fn is_protection_off(self) -> bool {
        match self {
            Self::SyncsSlow
            | Self::SyncsThrottled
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

/// The environment variable that names the control file, a whitespace-separated list of the
/// failpoints to enable.
///
/// The node polls the file every 10 ms, and acknowledges the names that it recognizes by writing
/// them to the same path with the suffix `.seen`.
pub const FILE_VARIABLE: &str = "FAULT_INJECTION_FILE";

/// Returns the offset to add to the wall clock.
pub(crate) fn clock_ahead() -> Duration {
    if is_on(Failpoint::ClockAhead) { CLOCK_JUMP } else { Duration::ZERO }
}

/// Simulates a slow follower. Await this before applying entries committed by another node.
pub(crate) async fn before_apply() {
    if is_on(Failpoint::AppliesSlow) {
        tokio::time::sleep(rand::random_range(SLOW_APPLY)).await;
    }
}

/// Simulates a slow, stuck or failing disk. Call this before each sync. May block the thread.
///
/// # Errors
/// Returns `EIO` while [`Failpoint::SyncsFail`] is on.
pub fn before_sync() -> io::Result<()> {
    if is_on(Failpoint::SyncsSlow) {
        thread::sleep(SLOW_SYNC);
    }
    if is_on(Failpoint::SyncsThrottled) {
        thread::sleep(THROTTLED_SYNC);
    }
    while is_on(Failpoint::SyncsStuck) {
        thread::sleep(CHECK_EVERY);
    }
    if is_on(Failpoint::SyncsFail) {
        return Err(rustix::io::Errno::IO.into());
    }
    Ok(())
}
