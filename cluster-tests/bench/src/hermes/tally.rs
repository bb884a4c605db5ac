//! Counts call results by kind of call, site of the device, and phase in which the call started.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU8, AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

use crate::stats::Latencies;

/// The kind of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// A short call with a small payload.
    Signature,
    /// A call that takes 20 s and returns 500 KB.
    Business,
}

/// The site of a device.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Site {
    /// The 30 devices that the outage does not affect.
    Well,
    /// The 20 devices behind the failing access point.
    Behind,
}

/// The phase of the run: before, during or after the outage.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Phase {
    Calm,
    Dead,
    After,
}

type Ends = BTreeMap<(Phase, Kind, Site, String), u64>;

/// Results and latencies of all calls.
#[derive(Default)]
pub(super) struct Tally {
    phase: AtomicU8,
    late: AtomicU64,
    ends: Mutex<Ends>,
    took: Mutex<BTreeMap<(Phase, Kind), Vec<Duration>>>,
}

const ANSWERED: &str = "answered";

impl Tally {
    /// Assigns all subsequent calls to `phase`.
    pub(super) fn enter(&self, phase: Phase) {
        self.phase.store(phase as u8, Relaxed);
    }

    /// Returns the current phase.
    pub(super) fn phase(&self) -> Phase {
        match self.phase.load(Relaxed) {
            0 => Phase::Calm,
            1 => Phase::Dead,
            _ => Phase::After,
        }
    }

    /// Records the result of a call. Latency is recorded only for successful calls to the healthy
    /// site.
    pub(super) fn ended(
        &self,
        begun: Phase,
        kind: Kind,
        site: Site,
        failure: Option<String>,
        took: Duration,
    ) {
        if failure.is_none() && site == Site::Well {
            self.took.lock().entry((begun, kind)).or_default().push(took);
        }
        let end = failure.unwrap_or_else(|| ANSWERED.to_owned());
        *self.ends.lock().entry((begun, kind, site, end)).or_default() += 1;
    }

    /// Records a call that completed after its deadline.
    pub(super) fn was_late(&self) {
        self.late.fetch_add(1, Relaxed);
    }

    /// Returns the number of calls that completed after their deadline.
    pub(super) fn late(&self) -> u64 {
        self.late.load(Relaxed)
    }

    /// Returns the fraction of calls to the healthy site that succeeded.
    pub(super) fn answered(&self, kind: Kind, phase: Phase) -> f64 {
        let ends = self.ends.lock();
        let of = |(key, count): (&(Phase, Kind, Site, String), &u64)| {
            ((key.0, key.1, key.2) == (phase, kind, Site::Well)).then_some((key.3 == ANSWERED, *count))
        };
        let all: u64 = ends.iter().filter_map(of).map(|(_, count)| count).sum();
        let good: u64 = ends.iter().filter_map(of).filter(|(good, _)| *good).map(|(_, count)| count).sum();
        good as f64 / (all as f64).max(1.0)
    }

    /// Returns the p99 latency of successful calls to the healthy site, in microseconds.
    pub(super) fn p99_us(&self, kind: Kind, phase: Phase) -> f64 {
        Latencies::of(self.took.lock().get(&(phase, kind)).cloned().unwrap_or_default()).percentile_us(0.99)
    }

    /// Returns a line with the call count for each combination of phase, kind, site and result.
    pub(super) fn outcomes(&self) -> Vec<String> {
        let line = |((phase, kind, site, end), count): (&(Phase, Kind, Site, String), &u64)| {
            format!("{phase:?}, {kind:?}, {site:?}: {count} {end}")
        };
        self.ends.lock().iter().map(line).collect()
    }
}
