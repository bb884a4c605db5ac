//! A timeout that restarts whenever an operation makes progress.
//!
//! A handshake does not report the bytes that it receives, but its socket wakes it for each of
//! them. Any wake-up of the operation therefore counts as progress.

use std::{
    future::{Future, poll_fn},
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

use futures::task::AtomicWaker;
use tokio::time::{Instant, sleep};

/// Records the wake-ups of one operation, and passes them on to its task.
#[derive(Default)]
struct Progress {
    was_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wake for Progress {
    fn wake(self: Arc<Self>) {
        self.was_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}

/// Runs `operation`, and returns `None` if nothing wakes it for `timeout`.
pub async fn unless_stalled<T>(timeout: Duration, operation: impl Future<Output = T>) -> Option<T> {
    let mut operation = pin!(operation);
    let mut timer = pin!(sleep(timeout));
    let progress = Arc::new(Progress::default());
    let waker = Waker::from(Arc::clone(&progress));
    poll_fn(|cx| {
        progress.task.register(cx.waker());
        if progress.was_woken.swap(false, Ordering::Acquire) {
            timer.as_mut().reset(Instant::now() + timeout);
        }
        if let Poll::Ready(output) = operation.as_mut().poll(&mut Context::from_waker(&waker)) {
            return Poll::Ready(Some(output));
        }
        timer.as_mut().poll(cx).map(|()| None)
    })
    .await
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(5);

    async fn steps(count: u32) {
        for _ in 0..count {
            sleep(TIMEOUT / 2).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn progress_extends_the_timeout() {
        assert_eq!(unless_stalled(TIMEOUT, steps(10)).await, Some(()));
    }

    #[tokio::test(start_paused = true)]
    async fn wake_ups_of_other_futures_in_the_task_are_not_progress() {
        let start = Instant::now();
        let stalled = async { (unless_stalled(TIMEOUT, pending::<()>()).await, start.elapsed()) };
        assert_eq!(tokio::join!(stalled, steps(10)).0, (None, TIMEOUT));
    }
}
