//! Measures the latency that Rollcall adds to a call, under open-loop load at half of its maximum
//! rate.

use std::{sync::Arc, time::Duration};

use anyhow::Context;
use parking_lot::Mutex;

use super::{
    figures::{ADDED, REMOTE},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::SAMPLE,
    load::{self, Caller},
    report::Report,
    stats::Latencies,
};

/// A caller that records the latency that Rollcall added to each call.
#[derive(Clone)]
struct Watched {
    caller: UnaryCaller,
    added: Arc<Mutex<Vec<Duration>>>,
}

impl Caller for Watched {
    async fn call(&mut self) -> anyhow::Result<u64> {
        let answer = self.caller.ask().await?;
        let added = unary::added(answer.timings).context("the reply has no timings")?;
        self.added.lock().push(added);
        Ok(1)
    }
}

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let half = report.median(REMOTE).unwrap_or(20_000.0) / 2.0;
    let caller = UnaryCaller::new(unary::connect(&setup.entry).await?, unary::echo(&setup.remote()));
    let watched = Watched { caller, added: Default::default() };
    load::at_rate(watched.clone(), half, SAMPLE).await?;
    let added = std::mem::take(&mut *watched.added.lock());
    report.add(ADDED, Latencies::of(added).percentile_us(0.99));
    Ok(())
}
