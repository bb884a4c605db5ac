//! The outcome of a run.

use std::{fmt, time::Duration};

use rollcall_cluster_tests::invariants::Violation;

/// Counts of each kind of event, used to verify that runs exercise the faults they are meant to.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Coverage {
    /// Session opens that were acknowledged.
    pub opens: u64,
    /// Session opens whose outcome is unknown.
    pub unknown: u64,
    /// Linearizable reads.
    pub reads: u64,
    /// Terms that had a leader.
    pub leaders: u64,
    /// Node crashes.
    pub crashes: u64,
    /// Writes that were lost in crashes.
    pub lost_writes: u64,
    /// Messages blocked by partitions.
    pub cut_messages: u64,
    /// Pauses of machines.
    pub pauses: u64,
    /// Node incarnations that ended because the node stopped or its lease expired.
    pub incarnations_ended: u64,
    /// Snapshots that nodes installed.
    pub snapshots: u64,
    /// Calls that received a reply.
    pub answered: u64,
    /// Calls that failed, but may have run.
    pub uncertain: u64,
    /// Calls that were refused by a node without a lease.
    pub fenced: u64,
    /// Sessions that were resumed on another connection.
    pub resumed: u64,
    /// Calls that received a reply after their device connection had broken.
    pub replayed: u64,
    /// Calls that shared the execution of another call with the same request ID.
    pub joined: u64,
}

impl Coverage {
    fn rows(&self) -> [(&'static str, u64); 16] {
        [
            ("sessions opened", self.opens),
            ("opens with unknown outcome", self.unknown),
            ("reads", self.reads),
            ("leaders", self.leaders),
            ("crashes", self.crashes),
            ("lost writes", self.lost_writes),
            ("blocked messages", self.cut_messages),
            ("pauses", self.pauses),
            ("incarnations ended", self.incarnations_ended),
            ("snapshots installed", self.snapshots),
            ("calls with a reply", self.answered),
            ("calls with unknown outcome", self.uncertain),
            ("calls refused without a lease", self.fenced),
            ("sessions resumed", self.resumed),
            ("replies replayed", self.replayed),
            ("calls deduplicated", self.joined),
        ]
    }

    /// Returns the sum of both sets of counts.
    pub fn and(self, other: Self) -> Self {
        Self {
            opens: self.opens + other.opens,
            unknown: self.unknown + other.unknown,
            reads: self.reads + other.reads,
            leaders: self.leaders + other.leaders,
            crashes: self.crashes + other.crashes,
            lost_writes: self.lost_writes + other.lost_writes,
            cut_messages: self.cut_messages + other.cut_messages,
            pauses: self.pauses + other.pauses,
            incarnations_ended: self.incarnations_ended + other.incarnations_ended,
            snapshots: self.snapshots + other.snapshots,
            answered: self.answered + other.answered,
            uncertain: self.uncertain + other.uncertain,
            fenced: self.fenced + other.fenced,
            resumed: self.resumed + other.resumed,
            replayed: self.replayed + other.replayed,
            joined: self.joined + other.joined,
        }
    }

    /// Returns the names of the events that never occurred.
    pub fn missing(&self) -> Vec<&'static str> {
        self.rows().into_iter().filter(|(_, count)| *count == 0).map(|(name, _)| name).collect()
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let rows: Vec<_> = self.rows().iter().map(|(name, count)| format!("{name} {count}")).collect();
        out.write_str(&rows.join(", "))
    }
}

/// Lines of context shown before the first difference.
const BEFORE: usize = 8;

/// The outcome of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The violated invariants.
    pub violations: Vec<Violation>,
    /// The event counts.
    pub coverage: Coverage,
    /// After a partial failure, the time until the last call that failed.
    pub recovery: Option<Duration>,
    /// The hash of the trace, which is the same for the same seed.
    pub trace_hash: u64,
    /// The number of lines of the trace.
    pub trace_lines: u64,
    /// The lines of the trace. Empty unless the scenario uses `TraceMode::Lines`.
    pub trace: Vec<String>,
}

impl Outcome {
    /// Describes the first difference between two traces, with context. Both runs must use
    /// `TraceMode::Lines`.
    pub fn divergence(&self, other: &Self) -> Option<String> {
        let (one, other) = (&self.trace, &other.trace);
        let at = (0..one.len().max(other.len())).find(|at| one.get(*at) != other.get(*at))?;
        let line = |trace: &[String]| trace.get(at).cloned().unwrap_or_else(|| "<end of trace>".to_owned());
        let before = one[at.saturating_sub(BEFORE)..at].join("\n  ");
        Some(format!("the first difference is in line {at}:\n  {before}\n- {}\n+ {}", line(one), line(other)))
    }
}
