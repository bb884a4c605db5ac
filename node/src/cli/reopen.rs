//! Reopens long-running streams that a node ends because the connection reached its maximum age, the
//! node is stopping, or the stream's token has expired.

use std::time::Duration;

use rollcall_proto::{api::Reason, client::CallError};
use tokio::time::sleep;
use tonic::{Code, Status};

use super::CliError;

/// The maximum number of attempts to open a stream. A load balancer may still route a few new
/// connections to the stopping node.
const ATTEMPTS: u32 = 5;
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Returns whether the node ended the stream deliberately and expects the client to reopen it.
pub(super) fn is_planned_end(status: &Status) -> bool {
    CallError::from(status.clone()).reason == Reason::ShuttingDown
}

/// Returns whether the stream ended without a status from the node.
pub(super) fn is_broken_connection(status: &Status) -> bool {
    std::error::Error::source(status).is_some()
}

/// Calls `open` until it succeeds, at most [`ATTEMPTS`] times.
///
/// # Errors
/// Returns the error of the last attempt.
pub(super) async fn with_retries<T, F>(open: impl Fn() -> F) -> Result<T, CliError>
where
    F: Future<Output = Result<T, CliError>>,
{
    for _ in 1..ATTEMPTS {
        if let Ok(opened) = open().await {
            return Ok(opened);
        }
        sleep(RETRY_DELAY).await;
    }
    open().await
}

/// Reopens a stream that ended with the status `end`.
///
/// # Errors
/// Returns `end` if it was unplanned, no node is reachable or the credentials have not been renewed,
/// and otherwise the error of the last attempt.
pub(super) async fn after<T, F>(end: Status, open: impl Fn() -> F) -> Result<T, CliError>
where
    F: Future<Output = Result<T, CliError>>,
{
    if end.code() == Code::Unauthenticated {
        // The token file may hold a newer token than the one that opened the stream.
        return open().await.map_err(|error| match &error {
            CliError::Answer(status) if status.code() == Code::PermissionDenied => error,
            _ => end.into(),
        });
    }
    if !is_planned_end(&end) && CallError::from(end.clone()).reason != Reason::IssuerUnavailable {
        return Err(end.into());
    }
    match with_retries(open).await {
        Err(CliError::Unreachable(_)) => Err(end.into()),
        reopened => reopened,
    }
}
