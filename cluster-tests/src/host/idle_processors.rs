//! Measures whether the CPUs are idle enough to run another cluster.

use std::{
    fs::{self, File},
    time::Instant,
};

use anyhow::Context;

use crate::{cluster::slot::try_lock, limits};

/// A running measurement of CPU idle time. A machine-wide lock allows one measurement at a time, so
/// that each measurement includes the load of the most recently admitted cluster.
#[derive(Debug)]
pub(crate) struct IdleMeasurement {
    since: Instant,
    from: Ticks,
    _locked: File,
}

impl IdleMeasurement {
    /// Starts a measurement, or returns `None` if another test is measuring.
    pub(crate) fn begin() -> anyhow::Result<Option<Self>> {
        let Some(locked) = try_lock("look")? else { return Ok(None) };
        Ok(Some(Self { since: Instant::now(), from: Ticks::now()?, _locked: locked }))
    }

    /// Returns whether the idle share exceeds `IDLE_FOR_ANOTHER`, or `None` if the measurement
    /// period has not elapsed.
    pub(crate) fn result(&self) -> anyhow::Result<Option<bool>> {
        if self.since.elapsed() < limits::CPU_SAMPLE_TIME {
            return Ok(None);
        }
        let now = Ticks::now()?;
        let (idle, all) = (now.idle.saturating_sub(self.from.idle), now.all.saturating_sub(self.from.all));
        Ok(Some(idle as f64 > all as f64 * limits::IDLE_FOR_ANOTHER))
    }
}

/// CPU time since boot, summed over all CPUs.
#[derive(Debug, Clone, Copy)]
struct Ticks {
    idle: u64,
    all: u64,
}

impl Ticks {
    fn now() -> anyhow::Result<Self> {
        let text = fs::read_to_string("/proc/stat").context("failed to read /proc/stat")?;
        // The fields are user, nice, system, idle, iowait, irq, softirq and steal; the first two
        // include guest time. Nice time counts as idle, because such processes yield the CPU.
        let ticks = text.lines().next().unwrap_or_default().split_whitespace().skip(1).take(8);
        let ticks: Vec<u64> = ticks.map(str::parse).collect::<Result<_, _>>()?;
        Ok(Self {
            idle: [1_usize, 3, 4].iter().filter_map(|field| ticks.get(*field)).sum(),
            all: ticks.iter().sum(),
        })
    }
}
