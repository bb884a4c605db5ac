//! Separates the idle timeout of an HTTP/1.1 connection from the timeout for request headers. hyper
//! uses a single timeout for both.
//!
//! Incomplete headers count against the memory budget. If they do not fit, they time out immediately.

use std::sync::Arc;
use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};
use rollcall_transport::{ConnectionBudget, PartialRequest};

/// The hyper timer of one connection.
#[derive(Debug)]
pub(super) struct HeaderTimer {
    timeout: Duration,
    budget: ConnectionBudget,
    /// Set when hyper first calls `sleep_until`, which it does before it detects the HTTP version.
    /// Any later call is for a subsequent HTTP/1.1 request.
    has_started: AtomicBool,
    waiting: Arc<()>,
}

impl HeaderTimer {
    /// Creates a timer that allows `timeout` for headers, counted from their first byte.
    pub(super) fn new(timeout: Duration, budget: ConnectionBudget) -> Self {
        Self { timeout, budget, has_started: AtomicBool::new(false), waiting: Arc::default() }
    }

    /// Returns a function that tells whether hyper is waiting for the headers of a request.
    pub(super) fn is_waiting(&self) -> impl Fn() -> bool + use<> {
        let waiting = Arc::downgrade(&self.waiting);
        move || waiting.strong_count() > 1
    }
}

impl Timer for HeaderTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(Instant::now() + duration)
    }

    /// hyper calls this when it starts to wait for headers.
    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        // Calling `has_received` clears its flag, so that the previous request's bytes do not start
        // the header timeout.
        self.budget.has_received();
        let is_idle = self.has_started.swap(true, Relaxed);
        let sleep = match is_idle {
            true => tokio::time::sleep_until(deadline.into()),
            false => tokio::time::sleep(self.timeout),
        };
        Box::pin(HeaderSleep {
            sleep: Box::pin(sleep),
            _waiting: Arc::clone(&self.waiting),
            is_idle,
            timeout: self.timeout,
            budget: self.budget.clone(),
            earlier_bytes: self.budget.reads(),
            arriving: PartialRequest::new(self.budget.clone()),
        })
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, new_deadline: Instant) {
        *sleep = self.sleep_until(new_deadline);
    }
}

/// Runs the idle timeout until the first byte arrives, and then the header timeout.
struct HeaderSleep {
    sleep: Pin<Box<tokio::time::Sleep>>,
    /// Cleared once the headers have started to arrive.
    is_idle: bool,
    timeout: Duration,
    budget: ConnectionBudget,
    /// What the connection had read before these headers.
    earlier_bytes: u32,
    arriving: PartialRequest,
    _waiting: Arc<()>,
}

impl Sleep for HeaderSleep {}

impl Future for HeaderSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        // hyper's buffer grows by doubling.
        let buffered = 2 * u64::from(self.budget.reads().wrapping_sub(self.earlier_bytes));
        if self.arriving.resize(buffered).is_err() {
            return Poll::Ready(());
        }
        if self.is_idle && self.budget.has_received() {
            self.is_idle = false;
            let deadline = tokio::time::Instant::now() + self.timeout;
            self.sleep.as_mut().reset(deadline);
        }
        self.sleep.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_transport::{ListenerOptions, MemoryBudget, incoming};
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::{TcpListener, TcpStream},
    };

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);
    const IDLE: Duration = Duration::from_secs(600);

    async fn taken(sleep: Pin<Box<dyn Sleep>>) -> Duration {
        let begun = tokio::time::Instant::now();
        sleep.await;
        begun.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn idle_timeout_applies_only_after_first_request() {
        let timer = HeaderTimer::new(TIMEOUT, ConnectionBudget::new(None));
        assert!(taken(timer.sleep(IDLE)).await < IDLE / 2);
        assert!(taken(timer.sleep(IDLE)).await > IDLE / 2);
    }

    #[tokio::test(start_paused = true)]
    async fn header_timeout_also_applies_to_later_requests() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut incoming = incoming(listener, "test", ListenerOptions::default()).unwrap();
        let mut client = TcpStream::connect(incoming.address()).await.unwrap();
        let mut connection = incoming.next_connection().await.unwrap();
        let timer = HeaderTimer::new(TIMEOUT, connection.peer().budget.clone());
        drop(timer.sleep(IDLE));
        let next = timer.sleep(IDLE);
        client.write_all(b"GET / HTTP/1.1\r\nhost: ").await.unwrap();
        assert!(connection.read(&mut [0; 64]).await.unwrap() > 0);
        assert!(taken(next).await < IDLE / 2);
    }

    #[tokio::test]
    async fn incomplete_headers_are_charged_and_end_when_memory_is_short() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let memory = MemoryBudget::new(8 << 20);
        let options = ListenerOptions { memory: memory.clone(), ..ListenerOptions::default() };
        let mut incoming = incoming(listener, "test", options).unwrap();
        let mut client = TcpStream::connect(incoming.address()).await.unwrap();
        let mut connection = incoming.next_connection().await.unwrap();
        let mut headers = HeaderTimer::new(IDLE, connection.peer().budget.clone()).sleep(IDLE);
        let mut receive = async || {
            client.write_all(&[b'a'; 5_000]).await.unwrap();
            connection.read_exact(&mut [0; 5_000]).await.unwrap();
        };
        receive().await;
        assert!(futures::poll!(&mut headers).is_pending());
        assert_eq!(memory.used(), 10_000);
        let _others = memory.charge(5 << 20);
        receive().await;
        assert!(futures::poll!(&mut headers).is_ready());
    }
}
