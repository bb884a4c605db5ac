//! Implements `--emit-lines`, which publishes each line of standard input as an event.

use std::{
    convert::Infallible,
    future,
    io::{self, BufRead, Read},
    thread,
    time::Duration,
};

use bytes::Bytes;
use rollcall_session::{event_cost, limits::EVENT_BURST};
use rollcall_transport::Pacer;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep},
};

use crate::{
    agent::AgentHandle,
    event::{EmitError, Event},
    limits::{EVENT_BYTES, LINES_AHEAD},
};

/// The delay before retrying a line when the device is disconnected or the event queue is full.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Keeps lines below the node's rate limit for a device's events.
#[derive(Debug, Default)]
struct Pace(Pacer);

impl Pace {
    /// Returns how long the next line must wait. Uses only half of the node's burst allowance; the
    /// other half absorbs lines that the network delays and then delivers together.
    fn delay(&self, now: Instant) -> Duration {
        self.0.backlog(now).saturating_sub(EVENT_BURST / 2)
    }

    /// Charges a line against the rate limit, plus 1% in case this clock runs faster than the
    /// node's.
    fn charge(&mut self, bytes: usize, now: Instant) {
        self.0.charge(event_cost(bytes) * 101 / 100, now);
    }
}

/// Reads lines from standard input and emits them.
pub(super) struct Lines {
    topic: String,
    lines: mpsc::Receiver<Bytes>,
    /// The line that is waiting to be emitted.
    first: Option<Bytes>,
    pace: Pace,
}

impl Lines {
    /// Starts reading on a dedicated thread, because a blocking read of standard input cannot be
    /// cancelled.
    pub(super) fn read(topic: String) -> Self {
        let (sender, lines) = mpsc::channel(LINES_AHEAD);
        thread::spawn(move || {
            let read = read_lines(io::stdin().lock(), |line| sender.blocking_send(line).is_ok());
            if let Err(error) = read {
                tracing::error!(%error, "failed to read standard input; no further lines will be emitted");
            }
        });
        Self { topic, lines, first: None, pace: Pace::default() }
    }

    /// Emits the lines in order. Waits for the connection and the rate limit instead of dropping
    /// lines, because the writer of a pipe cannot resend them.
    ///
    /// # Cancel safety
    /// This method is cancel safe: the next call continues with the pending line.
    pub(super) async fn emit(&mut self, agent: &AgentHandle) -> Infallible {
        loop {
            if self.first.is_none() {
                self.first = self.lines.recv().await;
            }
            let Some(line) = self.first.clone() else { return future::pending().await };
            let delay = self.pace.delay(Instant::now());
            if !delay.is_zero() {
                sleep(delay).await;
            }
            let bytes = line.len();
            match agent.emit(self.topic.as_str(), Event::from(line).content_type("text/plain")) {
                Ok(()) => {
                    self.pace.charge(bytes, Instant::now());
                    self.first = None;
                }
                Err(EmitError::NotConnected | EmitError::QueueFull) => sleep(RETRY_DELAY).await,
                Err(error) => {
                    tracing::warn!(%error, topic = self.topic, "failed to emit a line of standard input");
                    self.first = None;
                }
            }
        }
    }
}

impl Drop for Lines {
    fn drop(&mut self) {
        if self.first.is_some() {
            tracing::warn!(topic = self.topic, "stopping before all lines of standard input were emitted");
        }
    }
}

/// Passes each line, without its newline, to `take` until the input ends or `take` returns false. A
/// line that exceeds the event size limit is split.
///
/// # Errors
/// Fails if reading fails. Everything read before the error, including a partial line, is still
/// passed to `take`.
fn read_lines(mut input: impl BufRead, mut take: impl FnMut(Bytes) -> bool) -> io::Result<()> {
    let mut continues = false;
    loop {
        let mut line = Vec::new();
        let read = input.by_ref().take(EVENT_BYTES as u64).read_until(b'\n', &mut line);
        if line.is_empty() {
            return read.map(drop);
        }
        let has_end = line.ends_with(b"\n");
        if has_end {
            line.pop();
        }
        // If a line's length is an exact multiple of the event size limit, only its newline
        // remains. Do not emit that as an empty line.
        let is_rest = continues && line.is_empty();
        if !is_rest && !take(line.into()) {
            return Ok(());
        }
        read?;
        continues = !has_end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the lengths of the lines read, and whether reading failed.
    fn lengths(input: impl BufRead) -> (Vec<usize>, bool) {
        let mut lengths = Vec::new();
        let read = read_lines(input, |line| {
            lengths.push(line.len());
            true
        });
        (lengths, read.is_err())
    }

    #[test]
    fn pacing_stays_just_within_node_rate_limit() {
        for bytes in [0, 5_000, EVENT_BYTES] {
            let (mut pace, start) = (Pace::default(), Instant::now());
            let (mut now, mut cost) = (start, Duration::ZERO);
            for _ in 0..10_000 {
                now += pace.delay(now);
                assert!(
                    cost <= now - start + EVENT_BURST / 2,
                    "rate limit exceeded with {bytes}-byte lines: cost {cost:?} after {:?}",
                    now - start
                );
                pace.charge(bytes, now);
                cost += event_cost(bytes);
            }
            assert!(now - start < cost * 102 / 100);
        }
    }

    #[test]
    fn each_line_is_one_event_and_long_lines_are_split() {
        let input = [&b"one\n\ntwo\n"[..], &vec![b'x'; EVENT_BYTES + 1], b"\nlast"].concat();
        assert_eq!(lengths(&input[..]), (vec![3, 0, 3, EVENT_BYTES, 1, 4], false));
        let mut taken = 0;
        read_lines(&input[..], |_| {
            taken += 1;
            taken < 2
        })
        .expect("reading from a slice cannot fail");
        assert_eq!(taken, 2, "reading should stop when the callback returns false");
    }

    #[test]
    fn line_at_size_limit_adds_no_empty_event() {
        for events in [1, 2] {
            let input = [&vec![b'x'; events * EVENT_BYTES][..], b"\n\nnext\n"].concat();
            let expected = [&vec![EVENT_BYTES; events][..], &[0, 4]].concat();
            assert_eq!(lengths(&input[..]), (expected, false));
        }
    }

    #[test]
    fn read_error_is_not_treated_as_eof() {
        struct Broken;
        impl Read for Broken {
            fn read(&mut self, _: &mut [u8]) -> io::Result<usize> {
                Err(io::Error::other("the disk is gone"))
            }
        }
        let input = io::BufReader::new((&b"one\nhalf"[..]).chain(Broken));
        assert_eq!(lengths(input), (vec![3, 4], true));
    }
}
