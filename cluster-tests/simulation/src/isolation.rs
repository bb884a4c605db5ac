//! A long network partition that every run includes. One machine is isolated for longer than the
//! lease TTL, and faults that would interfere are suppressed. The other nodes mark the isolated
//! node as down, which ends its incarnation. By then, the node must have detected that its lease
//! has expired.

use std::time::Duration;

use rollcall_registry::limits::{LEASE_MARGIN, LEASE_TTL};

use crate::{
    faults::Fault,
    limits::MACHINES,
    network::{Cut, LinkState},
    rng::SeededRng,
};

/// The machines, blocked traffic and time span of the partition.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LongIsolation {
    pub(crate) machine: usize,
    /// An optional second machine whose registry is also isolated. It keeps routing calls based on
    /// stale state.
    second: Option<usize>,
    cut: Cut,
    from: Duration,
    until: Duration,
}

impl LongIsolation {
    /// Returns the isolation for `seed`.
    pub(crate) fn of(seed: u64) -> Self {
        let mut rng = SeededRng::of(seed, 5);
        let from = rng.duration(Duration::from_secs(2), Duration::from_secs(12));
        let lasts = rng.duration(Duration::from_secs(6), Duration::from_secs(9));
        let machine = rng.below(MACHINES);
        let other = (machine + 1 + rng.below(MACHINES - 1)) % MACHINES;
        let (cut, second) = match rng.below(4) {
            0 | 1 => (Cut::All, None),
            2 => (Cut::AllButCalls, None),
            _ => (Cut::AllButCalls, Some(other)),
        };
        Self { machine, second, cut, from, until: from + lasts }
    }

    fn is_isolated(&self, machine: usize) -> bool {
        machine == self.machine || Some(machine) == self.second
    }

    /// Returns `true` if `fault` would alter the isolation, or prevent the other machines from
    /// ending the node's incarnation in time.
    pub(crate) fn forbids(&self, at: Duration, fault: &Fault) -> bool {
        let forbidden = match *fault {
            Fault::Link(from, to, link) => {
                self.is_isolated(from) || self.is_isolated(to) || link != LinkState::default()
            }
            Fault::Crash(..) | Fault::Pause(..) => true,
            Fault::Start(_) | Fault::Disk(..) | Fault::Compact(_) | Fault::Device(..) => false,
        };
        forbidden && self.from <= at && at <= self.until
    }

    /// Returns the link faults that start and end the isolation.
    pub(crate) fn faults(&self) -> Vec<(Duration, Fault)> {
        let cut = LinkState { cut: self.cut, ..LinkState::default() };
        let links = (0..MACHINES).flat_map(|from| (0..MACHINES).map(move |to| (from, to)));
        let links =
            links.filter(|(from, to)| from != to && (self.is_isolated(*from) || self.is_isolated(*to)));
        let each = |(from, to)| {
            [
                (self.from, Fault::Link(from, to, cut)),
                (self.until, Fault::Link(from, to, LinkState::default())),
            ]
        };
        links.flat_map(each).collect()
    }

    /// Returns the isolated machines, each with the interval in which it certainly has no lease.
    /// The interval starts `LEASE_MARGIN` late, because an isolated leader may renew its own lease
    /// once more.
    pub(crate) fn without_lease(&self) -> Vec<(usize, Duration, Duration)> {
        let from = self.from + LEASE_TTL + LEASE_MARGIN;
        let isolated = (0..MACHINES).filter(|machine| self.is_isolated(*machine));
        isolated.map(|machine| (machine, from, self.until)).collect()
    }
}
