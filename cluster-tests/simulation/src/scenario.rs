//! The input of a run: a seed, and perhaps a mutation.

use rollcall_registry::faults::Failpoint;

/// A deliberate bug, which shows that the simulation can find it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Mutation {
    /// Nothing.
    #[default]
    Nothing,
    /// Disks acknowledge writes that they have not written.
    DisksClaim,
    /// The clock of one machine runs at 60 % of the others' speed, which is more than the margin of
    /// leases covers.
    ClockCrawls,
    /// The clock of one machine runs at 90 % of the others' speed, and nodes ignore the margin of
    /// leases, which would cover that.
    MarginOff,
    /// The same clock, with the margin. No invariant may be violated.
    ClockDawdles,
    /// Nodes without a lease serve calls of other nodes.
    ServesAll,
    /// An idempotent call runs once for each request.
    Repeats,
    /// Calls with an unknown outcome are retried, idempotent or not.
    UnknownRetried,
    /// A call whose caller has gone away counts as pending for ever.
    PendingLeaked,
    /// A forwarded call goes to the device's current session, also if the call was meant for an
    /// earlier one.
    EpochUnchecked,
    /// A close ends the device's current session, also if it names an earlier one.
    ClosesUnconditional,
    /// A node never notices that its lease has expired.
    LeaseUnwatched,
}

impl Mutation {
    /// The failpoint that is on in all nodes.
    pub(crate) fn failpoint(self) -> Option<Failpoint> {
        match self {
            Self::Nothing | Self::DisksClaim | Self::ClockCrawls | Self::ClockDawdles | Self::ServesAll => {
                None
            }
            Self::MarginOff => Some(Failpoint::MarginOff),
            Self::Repeats => Some(Failpoint::Repeats),
            Self::UnknownRetried => Some(Failpoint::UnknownRetried),
            Self::PendingLeaked => Some(Failpoint::PendingLeaked),
            Self::EpochUnchecked => Some(Failpoint::EpochUnchecked),
            Self::ClosesUnconditional => Some(Failpoint::ClosesUnconditional),
            Self::LeaseUnwatched => Some(Failpoint::LeaseUnwatched),
        }
    }

    /// The speed of the isolated machine's clock, if the mutation is about it.
    pub(crate) fn isolated_clock_rate(self) -> Option<f64> {
        match self {
            Self::ClockCrawls => Some(0.6),
            Self::MarginOff | Self::ClockDawdles => Some(0.9),
            Self::Nothing
            | Self::DisksClaim
            | Self::ServesAll
            | Self::Repeats
            | Self::UnknownRetried
            | Self::PendingLeaked
            | Self::EpochUnchecked
            | Self::ClosesUnconditional
            | Self::LeaseUnwatched => None,
        }
    }
}

/// The input of a run.
#[derive(Debug, Clone, Copy)]
pub struct Scenario {
    /// Decides everything that happens.
    pub seed: u64,
    /// The mutation.
    pub mutation: Mutation,
    /// The form in which the trace is kept.
    pub trace: TraceMode,
}

/// The form in which a trace is kept.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TraceMode {
    /// Only its hash.
    Hash,
    /// Its hash and its lines.
    Lines,
}

impl Scenario {
    /// A run without a mutation.
    pub fn of(seed: u64) -> Self {
        Self { seed, mutation: Mutation::Nothing, trace: TraceMode::Hash }
    }
}
