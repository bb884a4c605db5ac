//! The maximum age of a connection. At that age the server closes the connection gracefully, and
//! after a grace period forcibly.

use std::{
    future::Future,
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use tokio::time::{Instant, Sleep, sleep_until};

use crate::metrics;

/// The age timers of one connection. Dropping it after the maximum age updates the metrics.
#[derive(Debug)]
pub(crate) struct ConnectionAge {
    due: Instant,
    cut: Pin<Box<Sleep>>,
    listener: &'static str,
}

impl ConnectionAge {
    pub(crate) fn new(age: Duration, grace: Duration, listener: &'static str) -> Self {
        let due = Instant::now() + age;
        Self { due, cut: Box::pin(sleep_until(due + grace)), listener }
    }

    /// Returns when the connection reaches its maximum age.
    pub(crate) fn due(&self) -> Instant {
        self.due
    }

    /// Returns `Ready` once the grace period has also expired.
    pub(crate) fn poll_cut(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.cut.as_mut().poll(cx)
    }
}

impl Drop for ConnectionAge {
    fn drop(&mut self) {
        if Instant::now() >= self.due {
            metrics::retired(self.listener, if self.cut.is_elapsed() { "cut" } else { "closed" });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use tokio::{
        io::AsyncReadExt,
        net::{TcpListener, TcpStream},
    };

    use super::*;
    use crate::Connection;

    #[tokio::test(start_paused = true)]
    async fn connection_times_out_after_grace_period() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let _client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (stream, _) = listener.accept().await.unwrap();
        let (age, grace) = (Duration::from_secs(60), Duration::from_secs(600));
        let begun = Instant::now();
        let mut connection = Connection::plain(stream).retiring(age, grace);
        assert_eq!(connection.read(&mut [0]).await.unwrap_err().kind(), ErrorKind::TimedOut);
        assert!(begun.elapsed() >= age + grace, "{:?}", begun.elapsed());
    }
}
