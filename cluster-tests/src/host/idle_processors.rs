//! Measures whether the CPUs are idle enough to run another cluster.

use std::{fs, time::Instant};

use anyhow::Context;

use crate::limits;

/// Measures CPU idle time in consecutive periods of `CPU_SAMPLE_TIME`.
#[derive(Debug)]
pub(crate) struct IdleMeasurement {
    since: Instant,
    from: Ticks,
}

impl IdleMeasurement {
    pub(crate) fn begin() -> anyhow::Result<Self> {
        Ok(Self { since: Instant::now(), from: Ticks::now()? })
    }

    /// If the current period has elapsed, starts the next one, and returns whether the idle share
    /// exceeded `IDLE_FOR_ANOTHER`. Otherwise returns `false`.
    pub(crate) fn found_idle_time(&mut self) -> anyhow::Result<bool> {
        if self.since.elapsed() < limits::CPU_SAMPLE_TIME {
            return Ok(false);
        }
        let from = std::mem::replace(self, Self::begin()?).from;
        let idle = self.from.idle.saturating_sub(from.idle);
        let all = self.from.all.saturating_sub(from.all);
        Ok(idle as f64 > all as f64 * limits::IDLE_FOR_ANOTHER)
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
