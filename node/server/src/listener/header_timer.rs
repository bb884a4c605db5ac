//! Separates the idle timeout of an HTTP/1.1 connection from the timeout for request headers. hyper
//! uses a single timeout for both.

use std::{
    future::Future,
    pin::Pin,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    task::{Context, Poll},
    time::{Duration, Instant},
};

use hyper::rt::{Sleep, Timer};
use rollcall_transport::ConnectionBudget;

/// The hyper timer of one connection.
#[derive(Debug)]
pub(super) struct HeaderTimer {
    timeout: Duration,
    budget: ConnectionBudget,
    /// Set when hyper first calls `sleep_until`, which it does before it detects the HTTP version.
    /// Any later call is for a subsequent HTTP/1.1 request.
    has_started: AtomicBool,
}

impl HeaderTimer {
    /// Creates a timer that allows `timeout` for headers, counted from their first byte.
    pub(super) fn new(timeout: Duration, budget: ConnectionBudget) -> Self {
        Self { timeout, budget, has_started: AtomicBool::new(false) }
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
        let idle = is_idle.then(|| self.budget.clone());
        Box::pin(HeaderSleep { sleep: Box::pin(sleep), idle, timeout: self.timeout })
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, new_deadline: Instant) {
        *sleep = self.sleep_until(new_deadline);
    }
}

/// Runs the idle timeout until the first byte arrives, and then the header timeout.
struct HeaderSleep {
    sleep: Pin<Box<tokio::time::Sleep>>,
    /// `None` once the headers have started to arrive.
    idle: Option<ConnectionBudget>,
    timeout: Duration,
}

impl Sleep for HeaderSleep {}

impl Future for HeaderSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        if self.idle.as_ref().is_some_and(ConnectionBudget::has_received) {
            self.idle = None;
            let deadline = tokio::time::Instant::now() + self.timeout;
            self.sleep.as_mut().reset(deadline);
        }
        self.sleep.as_mut().poll(cx)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_transport::{ListenerOptions, incoming};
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
}
