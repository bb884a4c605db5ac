//! A runtime wrapper that lengthens the timeouts of openraft's heartbeats and vote requests.
//!
//! openraft has no settings for them. It abandons a heartbeat after one heartbeat interval, which
//! is less than the round trip between regions. It abandons a vote request after the minimum
//! election timeout, which is less than a slow disk needs to store the vote, so no election could
//! succeed. Raising those two settings instead would slow down every failover.

use std::time::Duration;

use openraft::{OptionalSend, async_runtime::AsyncRuntime};

use crate::limits::{RAFT_ELECTION_MIN, RAFT_HEARTBEAT, RAFT_HEARTBEAT_TIMEOUT, RAFT_VOTE_TIMEOUT};

/// Returns the timeout that replaces the one that openraft has derived from its settings. Pre-votes
/// and leadership transfers keep the original, because the network client enforces it.
fn lengthened(timeout: Duration) -> Duration {
    match timeout {
        RAFT_HEARTBEAT => RAFT_HEARTBEAT_TIMEOUT,
        RAFT_ELECTION_MIN => RAFT_VOTE_TIMEOUT,
        other => other,
    }
}

/// Delegates everything except `timeout` to the runtime `Inner`.
#[derive(Debug)]
pub struct LongerRpcTimeouts<Inner>(Inner);

impl<Inner: AsyncRuntime> AsyncRuntime for LongerRpcTimeouts<Inner> {
    type JoinError = Inner::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = Inner::JoinHandle<T>;
    type Sleep = Inner::Sleep;
    type Instant = Inner::Instant;
    type TimeoutError = Inner::TimeoutError;
    type Timeout<R, T: Future<Output = R> + OptionalSend> = Inner::Timeout<R, T>;
    type ThreadLocalRng = Inner::ThreadLocalRng;
    type Mpsc = Inner::Mpsc;
    type Watch = Inner::Watch;
    type Oneshot = Inner::Oneshot;
    type Mutex<T: OptionalSend + 'static> = Inner::Mutex<T>;

    fn timeout<R, F: Future<Output = R> + OptionalSend>(
        duration: Duration,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout(lengthened(duration), future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        Inner::spawn(future)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        Inner::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        Inner::sleep_until(deadline)
    }

    fn timeout_at<R, F: Future<Output = R> + OptionalSend>(
        deadline: Self::Instant,
        future: F,
    ) -> Self::Timeout<R, F> {
        Inner::timeout_at(deadline, future)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        Inner::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        Inner::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(Inner::new(threads))
    }

    fn block_on<F, T>(&mut self, future: F) -> T
    where
        F: Future<Output = T>,
    {
        self.0.block_on(future)
    }
}
