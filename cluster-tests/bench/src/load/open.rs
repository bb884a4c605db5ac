//! Open-loop load: calls start at a fixed rate, regardless of whether earlier calls have completed.

use std::time::Duration;

use anyhow::Context;
use rollcall_testkit::load::{Schedule, open_loop};
use tokio::time::timeout;

use super::Caller;
use crate::{limits::END_TIMEOUT, stats::Latencies};

/// Measures latencies at `per_second` calls per second. Each latency is measured from the time at
/// which the call was due, which avoids coordinated omission.
pub(crate) async fn at_rate<C: Caller + Clone>(
    caller: C,
    per_second: f64,
    window: Duration,
) -> anyhow::Result<Latencies> {
    let calls = open_loop(Schedule::constant(per_second, window), move |_, due| {
        let mut caller = caller.clone();
        async move { caller.call().await.map(|_| due.elapsed()) }
    });
    let ended = timeout(END_TIMEOUT, calls.await?.join_all())
        .await
        .context("timed out waiting for calls to complete")?;
    Ok(Latencies::of(ended.into_iter().collect::<anyhow::Result<_>>()?))
}
