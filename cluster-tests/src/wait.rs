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
        let checked_at = Instant::now();
        match timeout_at(deadline, check()).await {
            Ok(Ok(seen)) => return Ok(seen),
            Ok(Err(observation)) => last = observation,
            Err(_) => {}
        }
        if Instant::now() + limits::POLL_INTERVAL >= deadline {
            let waited = begun.elapsed();
            return Err(last.context(format!("waited {waited:.1?} until {what}; last seen")));
        }
        let remaining = deadline.saturating_duration_since(Instant::now());
        sleep(poll_interval(checked_at.elapsed(), begun.elapsed().min(remaining))).await;
    }
}

/// Returns the delay before the next check. Repeating a check that runs the CLI or scrapes metrics
/// would otherwise occupy a CPU for the whole wait. The delay stays below a tenth of `span`, the time
/// to the nearer end of the wait, so that it neither prolongs short waits nor misses the deadline.
fn poll_interval(check_time: Duration, span: Duration) -> Duration {
    (10 * check_time).min(span / 10).clamp(limits::POLL_INTERVAL, limits::MAX_POLL_INTERVAL)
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
