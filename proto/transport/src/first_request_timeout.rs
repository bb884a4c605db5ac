//! Closes connections that are opened but never used, as in a Slowloris attack.
//!
//! Every connection has a timeout for its first bytes. On some listeners, a second timeout then
//! applies until its first request.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep};

use crate::{ConnectionBudget, limits};

/// The timeout of a connection that has not made a request yet.
#[derive(Debug)]
pub(crate) struct FirstRequestTimeout {
    /// How many of the first `PREFACE_BYTES` bytes have not arrived yet.
    missing: usize,
    /// The timeout for the first request after those bytes, if any.
    first_request: Option<Duration>,
    timer: Pin<Box<Sleep>>,
}

impl FirstRequestTimeout {
    /// Starts the timeout for the first bytes.
    pub(crate) fn new(first_bytes: Duration, first_request: Option<Duration>) -> Self {
        Self { missing: limits::PREFACE_BYTES, first_request, timer: Box::pin(sleep(first_bytes)) }
    }

    /// Records that `bytes` bytes have arrived. Returns true if no timeout applies any more.
    pub(crate) fn is_over_with(&mut self, bytes: usize) -> bool {
        if self.missing == 0 {
            return false;
        }
        self.missing = self.missing.saturating_sub(bytes);
        match self.first_request {
            _ if self.missing > 0 => false,
            None => true,
            Some(first_request) => {
                self.timer.as_mut().reset(Instant::now() + first_request);
                false
            }
        }
    }

    /// Returns `Ready` when the timeout expires, with the metric label for closing the connection,
    /// or with `None` if the connection is in use.
    pub(crate) fn poll_late(
        &mut self,
        budget: &ConnectionBudget,
        cx: &mut Context<'_>,
    ) -> Poll<Option<&'static str>> {
        ready!(self.timer.as_mut().poll(cx));
        Poll::Ready(match self.missing {
            // Check for activity first, because the first message of a client that uses the Sekiro
            // protocol can be shorter than `PREFACE_BYTES`.
            _ if budget.is_active() => None,
            0 => Some("idle"),
            _ => Some("no greeting"),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use super::*;

    const FIRST_BYTES: Duration = Duration::from_secs(7);

    /// Returns why and when a connection is closed after sending the given number of bytes.
    async fn closed(
        sent: usize,
        first_request: Option<Duration>,
        budget: &ConnectionBudget,
    ) -> (Option<&'static str>, Duration) {
        let (mut timeout, begun) = (FirstRequestTimeout::new(FIRST_BYTES, first_request), Instant::now());
        assert!(!timeout.is_over_with(sent));
        (poll_fn(|cx| timeout.poll_late(budget, cx)).await, begun.elapsed())
    }

    #[tokio::test(start_paused = true)]
    async fn preface_and_first_request_have_separate_timeouts() {
        let (budget, idle) = (ConnectionBudget::new(None), Duration::from_secs(3));
        let complete = limits::PREFACE_BYTES;
        assert_eq!(closed(complete - 1, Some(idle), &budget).await, (Some("no greeting"), FIRST_BYTES));
        assert_eq!(closed(complete, Some(idle), &budget).await, (Some("idle"), idle));
        budget.mark_active();
        assert_eq!(closed(complete, Some(idle), &budget).await, (None, idle));
        assert_eq!(closed(complete - 1, Some(idle), &budget).await, (None, FIRST_BYTES));
        assert!(
            FirstRequestTimeout::new(FIRST_BYTES, None).is_over_with(complete),
            "preface should end the timeout when no idle limit is set"
        );
    }
}
