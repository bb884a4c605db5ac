//! Measures how concurrent large replies affect the latency of small calls.

use tokio::task::JoinSet;

use super::{
    figures::{ALLOWED, BESIDE, FACTOR, RAW_BESIDE, RAW_SMALL, SMALL},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    limits::{LARGE_CALLERS, SAMPLE, SMALL_RATE},
    load::{self, Caller},
    report::Report,
};

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let (raw_alone, raw_beside) = alone_and_beside(&setup.raw, "").await?;
    let (alone, beside) = alone_and_beside(&setup.entry, &setup.remote()).await?;
    for (name, sample) in [
        (RAW_SMALL, raw_alone),
        (RAW_BESIDE, raw_beside),
        (SMALL, alone),
        (BESIDE, beside),
        (ALLOWED, (raw_beside / raw_alone).max(2.0)),
        (FACTOR, beside / alone),
    ] {
        report.add(name, sample);
    }
    Ok(())
}

/// Returns the p99 latency of small calls without and with concurrent large calls.
async fn alone_and_beside(url: &str, group: &str) -> anyhow::Result<(f64, f64)> {
    let alone = small(url, group).await?;
    let mut bulk = JoinSet::new();
    for mut caller in UnaryCaller::many(url, &unary::large(group), LARGE_CALLERS, 2).await? {
        bulk.spawn(async move {
            loop {
                if let Err(error) = caller.call().await {
                    return error;
                }
            }
        });
    }
    tokio::select! {
        beside = small(url, group) => Ok((alone, beside?)),
        Some(failed) = bulk.join_next() => Err(failed?),
    }
}

/// Returns the p99 latency of small calls under open-loop load, in microseconds.
pub(super) async fn small(url: &str, group: &str) -> anyhow::Result<f64> {
    let caller = UnaryCaller::new(unary::connect(url).await?, unary::echo(group));
    Ok(load::at_rate(caller, SMALL_RATE, SAMPLE).await?.percentile_us(0.99))
}
