//! Repeats the reads that an overloaded node refuses. Lists and watches are the first work that it sheds.

use std::sync::Once;

use rollcall_proto::{api::Reason, client::CallError};
use tokio::time::{Instant, sleep};

use super::{
    CliError,
    limits::{OVERLOAD_BACKOFF_MAX, OVERLOAD_BACKOFF_MIN, OVERLOAD_RETRY_TIMEOUT},
    output,
};

/// Calls `read` until the node no longer refuses it as overloaded, waiting at least as long as the node asks.
///
/// # Errors
/// Returns any other error immediately, and the refusal if a retry would exceed [`OVERLOAD_RETRY_TIMEOUT`].
pub(super) async fn retry<T, E: Into<CliError>>(
    mut read: impl AsyncFnMut() -> Result<T, E>,
) -> Result<T, CliError> {
    static NOTICE: Once = Once::new();
    let deadline = Instant::now() + OVERLOAD_RETRY_TIMEOUT;
    let mut backoff = OVERLOAD_BACKOFF_MIN;
    loop {
        let status = match Box::pin(read()).await.map_err(Into::into) {
            Err(CliError::Answer(status)) => status,
            result => return result,
        };
        let refusal = CallError::from(*status.clone());
        let delay = refusal.retry_after.unwrap_or_default().max(backoff);
        if refusal.reason != Reason::Overloaded || delay >= deadline.duration_since(Instant::now()) {
            return Err(CliError::Answer(status));
        }
        NOTICE.call_once(|| output::print_stderr("rollcall: the node is overloaded; retrying"));
        sleep(delay).await;
        backoff = (backoff * 2).min(OVERLOAD_BACKOFF_MAX);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_router::{Failure, Reason};
    use rollcall_server::api::error::status;

    use super::*;

    /// Returns the times, in milliseconds, at which a read is sent if it is always refused.
    async fn attempts(reason: Reason, delay: Duration) -> Vec<u128> {
        let (start, mut attempts) = (Instant::now(), Vec::new());
        let refusal = status::of_failure(&Failure::not_executed(reason, "refused").retry_after(delay));
        let result = retry(async || {
            attempts.push(start.elapsed().as_millis());
            Err::<(), _>(refusal.clone())
        });
        assert!(matches!(result.await, Err(CliError::Answer(status)) if status.message() == "refused"));
        attempts
    }

    #[tokio::test(start_paused = true)]
    async fn retries_back_off_and_end() {
        let quick = attempts(Reason::Overloaded, Duration::from_millis(150)).await;
        assert_eq!(quick[..8], [0, 150, 350, 750, 1_550, 3_150, 5_150, 7_150]);
        assert_eq!(quick.last(), Some(&29_150));
        assert_eq!(attempts(Reason::Overloaded, Duration::from_secs(20)).await, [0, 20_000]);
        assert_eq!(attempts(Reason::RateLimited, Duration::from_millis(150)).await, [0]);
    }
}
