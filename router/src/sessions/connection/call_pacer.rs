//! Limits the large calls in transit on one connection.
//!
//! A proxy in front of the node may buffer a whole call. Small calls would wait behind it, and so would
//! the credit for results, which leaves the device's uplink idle. The node therefore sends probes, which
//! are `Ping` frames, between chunks. Each `Pong` shows how much has arrived, and how long that took.

use std::{collections::VecDeque, time::Duration};

use rollcall_session::ChunkLimit;
use tokio::time::Instant;

use crate::limits;

/// Credit waits behind at most this much, which takes as long as the device needs for its window.
const MIN_LIMIT: u64 = limits::DEFAULT_WINDOW_BYTES as u64;
const MAX_LIMIT: u64 = 64 * MIN_LIMIT;
/// How long data may be in transit, in addition to three times the delay of the fastest probe.
const QUEUE_DELAY: Duration = Duration::from_secs(1);

/// The pacing state of one connection. It performs no I/O and reads no clock.
#[derive(Debug)]
pub(crate) struct CallPacer {
    chunk_limit: ChunkLimit<Instant>,
    /// If false, only the size of the chunks is limited.
    has_probes: bool,
    /// The pending probes, oldest first.
    probes: VecDeque<Probe>,
    sent: u64,
    probed: u64,
    delivered: u64,
    limit: u64,
    shortest_delay: Duration,
}

#[derive(Debug)]
struct Probe {
    number: u64,
    position: Position,
    /// The position of the oldest probe that was pending when this one was sent.
    oldest: Position,
}

#[derive(Debug, Clone, Copy)]
struct Position {
    sent: u64,
    at: Instant,
}

impl CallPacer {
    pub(crate) fn new(has_probes: bool, now: Instant) -> Self {
        Self {
            chunk_limit: ChunkLimit::new(now),
            has_probes,
            probes: VecDeque::new(),
            sent: 0,
            probed: 0,
            delivered: 0,
            limit: MIN_LIMIT,
            shortest_delay: Duration::MAX,
        }
    }

    /// Returns `true` if chunks must wait for a `Pong`.
    pub(crate) fn is_full(&self) -> bool {
        self.has_probes && self.sent - self.delivered >= self.limit
    }

    /// Returns the maximum size of the next chunk.
    pub(crate) fn chunk_bytes(&self, now: Instant) -> usize {
        self.chunk_limit.bytes(now)
    }

    /// Records a chunk of `bytes`. Returns `true` if a probe must follow it.
    pub(crate) fn chunk_sent(&mut self, bytes: usize, now: Instant) -> bool {
        self.chunk_limit.record(bytes, now);
        self.sent += bytes as u64;
        // The spacing never exceeds the lowest limit, so a full pacer always has a pending probe.
        self.has_probes && self.sent - self.probed >= (self.limit / 4).min(MIN_LIMIT)
    }

    /// Records that the ping `number` follows the chunks so far.
    pub(crate) fn probe_sent(&mut self, number: u64, now: Instant) {
        self.probed = self.sent;
        let position = Position { sent: self.sent, at: now };
        let oldest = self.probes.front().map_or(position, |probe| probe.position);
        self.probes.push_back(Probe { number, position, oldest });
    }

    /// Handles the response to the ping `number`, which also stands for all earlier pings.
    pub(crate) fn pong_received(&mut self, number: u64, now: Instant) {
        let answered = self.probes.iter().take_while(|probe| probe.number <= number).count();
        let Some(Probe { position, oldest, .. }) = self.probes.drain(..answered).next_back() else { return };
        self.delivered = position.sent;
        let delay = now.saturating_duration_since(position.at);
        self.shortest_delay = self.shortest_delay.min(delay);
        let target = QUEUE_DELAY + self.shortest_delay * 3;
        let elapsed = now.saturating_duration_since(oldest.at).max(Duration::from_millis(1));
        let estimate = ((position.sent - oldest.sent) as f64 * target.div_duration_f64(elapsed)) as u64;
        // A timely probe never lowers the limit, because the node may have had little to send.
        self.limit = estimate.clamp(if delay > target { MIN_LIMIT } else { self.limit }, MAX_LIMIT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CHUNK: usize = limits::CHUNK_BYTES;

    /// A pacer on a link with an unlimited buffer.
    struct Link {
        pacer: CallPacer,
        now: Instant,
        round_trip: Duration,
        pings: u64,
    }

    impl Link {
        fn new(round_trip_millis: u64) -> Self {
            let (now, round_trip) = (Instant::now(), Duration::from_millis(round_trip_millis));
            Self { pacer: CallPacer::new(true, now), now, round_trip, pings: 0 }
        }

        /// Sends `mebibytes` at `rate` KiB/s. Returns the longest delay in the buffer, and how long the
        /// link was idle.
        fn send(&mut self, mebibytes: usize, rate: u32) -> (Duration, Duration) {
            let (mut pongs, mut idle_at) = (VecDeque::new(), self.now);
            let (mut longest, mut idle) = (Duration::ZERO, Duration::ZERO);
            let mut chunks = (mebibytes << 20) / CHUNK;
            while chunks > 0 || !pongs.is_empty() {
                if chunks == 0 || self.pacer.is_full() {
                    let (number, at) = pongs.pop_front().expect("a full pacer should await a pong");
                    self.now = at;
                    self.pacer.pong_received(number, at);
                    continue;
                }
                chunks -= 1;
                idle += self.now.saturating_duration_since(idle_at);
                idle_at = idle_at.max(self.now) + Duration::from_secs(CHUNK as u64 / 1024) / rate;
                longest = longest.max(idle_at - self.now);
                if self.pacer.chunk_sent(CHUNK, self.now) {
                    self.pings += 1;
                    self.pacer.probe_sent(self.pings, self.now);
                    pongs.push_back((self.pings, idle_at + self.round_trip));
                }
            }
            (longest, idle)
        }
    }

    #[test]
    fn slow_link_stays_busy_and_its_buffer_short() {
        let (delay, idle) = Link::new(100).send(16, 256);
        assert!(delay < Duration::from_secs(5), "a small frame would wait {delay:?}");
        assert_eq!(idle, Duration::ZERO);
    }

    #[test]
    fn fast_link_is_limited_only_at_first_however_distant() {
        for round_trip in [1, 100, 600, 2_000] {
            let mut link = Link::new(round_trip);
            let (_, idle) = link.send(64, 10_000);
            assert!(idle <= link.round_trip * 4, "idle for {idle:?} at {round_trip} ms");
            assert_eq!(link.send(16, 10_000).1, Duration::ZERO, "at {round_trip} ms");
        }
    }

    #[test]
    fn limit_follows_a_link_that_becomes_slow() {
        let mut link = Link::new(100);
        link.send(64, 10_000);
        link.send(16, 256);
        let (delay, _) = link.send(16, 256);
        assert!(delay < Duration::from_secs(5), "a small frame would wait {delay:?}");
    }

    #[test]
    fn later_pong_stands_for_unanswered_probes() {
        let now = Instant::now();
        let mut pacer = CallPacer::new(true, now);
        assert!(pacer.chunk_sent(MIN_LIMIT as usize, now));
        pacer.probe_sent(5, now);
        for (number, is_full) in [(0, true), (4, true), (6, false)] {
            pacer.pong_received(number, now);
            assert_eq!(pacer.is_full(), is_full, "after pong {number}");
        }
    }

    #[test]
    fn pacer_without_probes_is_never_full() {
        let now = Instant::now();
        let mut pacer = CallPacer::new(false, now);
        assert!(!pacer.chunk_sent(MAX_LIMIT as usize, now) && !pacer.is_full());
    }
}
