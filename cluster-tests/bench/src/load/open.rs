//! Open loop: calls start at a fixed rate, whether earlier ones have been answered or not.

use std::time::Duration;

use anyhow::Context;
use rollcall_testkit::load::{Schedule, open_loop};
use tokio::time::timeout;

use super::Caller;
use crate::{limits::END_TIMEOUT, stats::Latencies};

/// How long calls take at so many a second, each from the moment at which it was due.
pub(crate) async fn at_rate<C: Caller + Clone>(
    caller: C,
    per_second: f64,
    window: Duration,
) -> anyhow::Result<Latencies> {
    let calls = open_loop(Schedule::constant(per_second, window), move |_, due| {
        let mut caller = caller.clone();
        async move { caller.call().await.map(|_| due.elapsed()) }
    });
    let ended = timeout(END_TIMEOUT, calls.await?.join_all()).await.context("calls do not end")?;
    Ok(Latencies::of(ended.into_iter().collect::<anyhow::Result<_>>()?))
}
