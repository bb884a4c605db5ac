//! Closed-loop load: each caller sends its next call as soon as the previous one completes.

use std::{
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context, bail};
use rollcall_testkit::load::ClosedLoop;
use tokio::{task::JoinSet, time::timeout};

use super::Caller;
use crate::{
    limits::{END_TIMEOUT, WARM_UP},
    stats::Latencies,
};

/// Returns the combined operations per second of `callers` over `window`, after a warm-up.
pub(crate) async fn rate<C: Caller>(callers: Vec<C>, window: Duration) -> anyhow::Result<f64> {
    let mut running = ClosedLoop::default();
    callers.into_iter().for_each(|caller| running.spawn(caller));
    tokio::time::sleep(WARM_UP).await;
    let (from, begun) = (running.operations(), Instant::now());
    tokio::time::sleep(window).await;
    let (to, took) = (running.operations(), begun.elapsed());
    timeout(END_TIMEOUT, running.stop()).await.context("timed out waiting for calls to complete")??;
    if to == from {
        bail!("no call completed within {took:?}");
    }
    Ok((to - from) as f64 / took.as_secs_f64())
}

/// Returns the increase of `done` per second over `window`, after a warm-up. Fails if any task in
/// `running` exits.
pub(crate) async fn rate_of(
    done: &AtomicU64,
    mut running: JoinSet<anyhow::Result<()>>,
    window: Duration,
) -> anyhow::Result<f64> {
    let measured = async {
        tokio::time::sleep(WARM_UP).await;
        let (from, begun) = (done.load(Relaxed), Instant::now());
        tokio::time::sleep(window).await;
        (done.load(Relaxed) - from) as f64 / begun.elapsed().as_secs_f64()
    };
    tokio::select! {
        rate = measured => Ok(rate),
        Some(ended) = running.join_next() => {
            ended??;
            bail!("the server closed a stream unexpectedly")
        }
    }
}

/// Measures the latencies of one caller's sequential calls over `window`, after a warm-up.
pub(crate) async fn round_trips<C: Caller>(mut caller: C, window: Duration) -> anyhow::Result<Latencies> {
    let begun = Instant::now();
    while begun.elapsed() < WARM_UP {
        caller.call().await?;
    }
    let mut took = Vec::new();
    let begun = Instant::now();
    while begun.elapsed() < window {
        let call_start = Instant::now();
        caller.call().await?;
        took.push(call_start.elapsed());
    }
    Ok(Latencies::of(took))
}
