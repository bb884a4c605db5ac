//! Open-loop load: calls start at a fixed rate, regardless of whether earlier calls have completed.

use std::time::Duration;

use anyhow::Context;
use rollcall_testkit::load::{Schedule, open_loop};
use tokio::time::{Instant, timeout};

use super::Caller;
use crate::{limits::END_TIMEOUT, stats::Latencies};

/// Measures latencies at `per_second` calls per second. Each latency is measured from the time at
/// which the call was due, which avoids coordinated omission.
pub(crate) async fn at_rate<C: Caller + Clone>(
    caller: C,
    per_second: f64,
    window: Duration,
) -> anyhow::Result<Latencies> {
    let calls = timeline(caller, per_second, window).await?;
    Ok(Latencies::of(calls.into_iter().map(|(_, latency)| latency).collect()))
}

/// Like [`at_rate`], but returns the due time and latency of each call, in order.
pub(crate) async fn timeline<C: Caller + Clone>(
    caller: C,
    per_second: f64,
    window: Duration,
) -> anyhow::Result<Vec<(Instant, Duration)>> {
    let calls = open_loop(Schedule::constant(per_second, window), move |_, due| {
        let mut caller = caller.clone();
        async move { caller.call().await.map(|_| (due.into(), due.elapsed())) }
    });
    let ended = timeout(END_TIMEOUT, calls.await?.join_all())
        .await
        .context("timed out waiting for calls to complete")?;
    let mut calls = ended.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
    calls.sort_unstable();
    Ok(calls)
}
