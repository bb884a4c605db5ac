//! Polls for a condition until a deadline.

use std::time::Duration;

use anyhow::{anyhow, ensure};
use tokio::time::{Instant, sleep, timeout_at};

use crate::limits;

/// Calls `check` repeatedly until it succeeds, and returns its result.
///
/// `check` should describe the observed state in its error. On timeout, the returned error includes
/// `what` and the last error from `check`.
pub async fn wait_until<T, L>(what: &str, max_wait: Duration, mut check: L) -> anyhow::Result<T>
where
    L: AsyncFnMut() -> anyhow::Result<T>,
{
    let begun = Instant::now();
    let deadline = begun + max_wait;
    let mut last = anyhow!("the first check did not finish before the timeout");
    loop {
        match timeout_at(deadline, check()).await {
            Ok(Ok(seen)) => return Ok(seen),
            Ok(Err(observation)) => last = observation,
            Err(_) => {}
        }
        if Instant::now() + limits::POLL_INTERVAL >= deadline {
            let waited = begun.elapsed();
            return Err(last.context(format!("waited {waited:.1?} until {what}; last seen")));
        }
        sleep(limits::POLL_INTERVAL).await;
    }
}

/// Waits until `fits(count())` holds. The timeout restarts whenever the count changes, because
/// reaching a large count can take a long time on a slow machine.
pub(crate) async fn wait_for_count(
    what: &str,
    count: impl Fn() -> usize,
    fits: impl Fn(usize) -> bool,
) -> anyhow::Result<()> {
    let mut seen = count();
    while !fits(seen) {
        let before = seen;
        seen = wait_until(what, limits::SPREAD_TIMEOUT, async || {
            let now = count();
            ensure!(now != before, "{now}");
            Ok(now)
        })
        .await?;
    }
    Ok(())
}
