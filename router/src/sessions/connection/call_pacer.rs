//! Paces the large calls of one connection with a [`Pacer`].
//!
//! A proxy in front of the node may buffer a whole call. Small calls would wait behind it, and so would
//! the credit for results, which leaves the device's uplink idle.

use std::time::Duration;

use rollcall_session::{
    ChunkLimit, Pacer,
    limits::{FIRST_PART_BYTES, SLOW_CHUNK_BYTES},
};
use tokio::time::Instant;

use crate::limits;

/// While a large result delays the pongs, its credit waits behind at most this much, which takes as long
/// as the device needs for its window.
const PING_DUPLEX_LIMIT: u64 = limits::DEFAULT_WINDOW_BYTES as u64;

/// The frame that serves as a probe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProbeKind {
    AckRequest,
    /// For agents without `Hello.acks`. A `Pong` does not report the agent's clock.
    Ping,
}

/// The pacing state of one connection. It performs no I/O and reads no clock.
#[derive(Debug)]
pub(crate) struct CallPacer {
    chunk_limit: ChunkLimit<Instant>,
    /// If `None`, only the size of the chunks is limited.
    probe_kind: Option<ProbeKind>,
    pacer: Pacer<Instant>,
    ack_requests: u32,
    acks: u32,
}

impl CallPacer {
    pub(crate) fn new(probe_kind: Option<ProbeKind>, now: Instant) -> Self {
        let duplex_limit = if probe_kind == Some(ProbeKind::Ping) { PING_DUPLEX_LIMIT } else { 0 };
        let (chunk_limit, pacer) = (ChunkLimit::new(now), Pacer::new(duplex_limit, now));
        Self { chunk_limit, probe_kind, pacer, ack_requests: 0, acks: 0 }
    }

    /// Returns how much of a payload of `bytes` its `Call` frame may carry. `pacer` is `None` before the
    /// connection's first chunk.
    pub(crate) fn first_part(
        pacer: Option<&mut Self>,
        kind: Option<ProbeKind>,
        bytes: usize,
        now: Instant,
    ) -> usize {
        let is_split = match kind {
            None => false,
            Some(ProbeKind::Ping) => bytes > limits::CHUNK_BYTES,
            // A few whole payloads would fill the queue of a slow link too.
            Some(ProbeKind::AckRequest) => {
                let fits =
                    |it: &mut Self| bytes <= limits::CHUNK_BYTES && it.pacer.try_send_whole(bytes, now);
                bytes > SLOW_CHUNK_BYTES && !pacer.is_some_and(fits)
            }
        };
        if is_split { FIRST_PART_BYTES } else { limits::CHUNK_BYTES }
    }

    /// Returns the probe that must precede the next chunk, if any.
    pub(crate) fn due_probe(&self, has_parts: bool, now: Instant) -> Option<ProbeKind> {
        self.probe_kind.filter(|_| self.pacer.is_probe_due(has_parts, now))
    }

    /// Returns the maximum size of the next chunk, or 0 if chunks must wait for a response.
    pub(crate) fn chunk_bytes(&self, now: Instant) -> usize {
        let paced = self.probe_kind.map_or(usize::MAX, |_| self.pacer.chunk_limit(now));
        paced.min(self.chunk_limit.bytes(now))
    }

    /// Returns how long the oldest probe has been pending.
    pub(crate) fn waiting_time(&self, now: Instant) -> Duration {
        self.pacer.waiting_since().map_or(Duration::ZERO, |at| now.saturating_duration_since(at))
    }

    pub(crate) fn chunk_sent(&mut self, bytes: usize, now: Instant) {
        self.chunk_limit.record(bytes, now);
        self.pacer.part_sent(bytes, now);
    }

    pub(crate) fn result_chunk_received(&mut self) {
        self.pacer.part_received();
    }

    pub(crate) fn ack_request_sent(&mut self, now: Instant) {
        self.ack_requests = self.ack_requests.wrapping_add(1);
        self.pacer.probe_sent(self.ack_requests, now);
    }

    /// Handles an `Ack`. One that was not requested is ignored.
    pub(crate) fn ack_received(&mut self, clock: Duration, now: Instant) {
        if self.acks != self.ack_requests {
            self.acks = self.acks.wrapping_add(1);
            self.pacer.acknowledge(self.acks, Some(clock), now);
        }
    }

    pub(crate) fn ping_sent(&mut self, number: u32, now: Instant) {
        self.pacer.probe_sent(number, now);
    }

    /// Handles a `Pong`. An unprompted one, which has the number 0, is ignored.
    pub(crate) fn pong_received(&mut self, number: u64, now: Instant) {
        if let (Some(ProbeKind::Ping), Ok(number @ 1..)) = (self.probe_kind, u32::try_from(number)) {
            self.pacer.acknowledge(number, None, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_response_to_a_probe_releases_chunks() {
        let now = Instant::now();
        for kind in [ProbeKind::AckRequest, ProbeKind::Ping] {
            let mut pacer = CallPacer::new(Some(kind), now);
            pacer.ack_received(Duration::ZERO, now);
            pacer.chunk_sent(1 << 20, now);
            assert_eq!(pacer.due_probe(true, now), Some(kind));
            if kind == ProbeKind::Ping {
                pacer.ping_sent(u32::MAX, now);
                pacer.ack_received(Duration::ZERO, now);
                pacer.pong_received(0, now);
                assert_eq!(pacer.chunk_bytes(now), 0);
                pacer.pong_received(u32::MAX.into(), now);
            } else {
                pacer.ack_request_sent(now);
                pacer.pong_received(1, now);
                assert_eq!(pacer.chunk_bytes(now), 0);
                pacer.ack_received(Duration::ZERO, now);
            }
            assert_ne!(pacer.chunk_bytes(now), 0, "{kind:?}");
        }
    }

    #[test]
    fn payload_within_a_chunk_is_split_only_for_agents_with_acks() {
        for (kind, bytes, expected) in [
            (None, 1 << 20, limits::CHUNK_BYTES),
            (Some(ProbeKind::Ping), 1 << 20, FIRST_PART_BYTES),
            (Some(ProbeKind::Ping), limits::CHUNK_BYTES, limits::CHUNK_BYTES),
            (Some(ProbeKind::AckRequest), SLOW_CHUNK_BYTES + 1, FIRST_PART_BYTES),
            (Some(ProbeKind::AckRequest), SLOW_CHUNK_BYTES, limits::CHUNK_BYTES),
        ] {
            assert_eq!(
                CallPacer::first_part(None, kind, bytes, Instant::now()),
                expected,
                "{kind:?}, {bytes}"
            );
        }
    }

    #[test]
    fn pacer_without_probes_never_waits() {
        let now = Instant::now();
        let mut pacer = CallPacer::new(None, now);
        pacer.chunk_sent(1 << 30, now);
        assert_eq!(pacer.due_probe(true, now), None);
        assert_ne!(pacer.chunk_bytes(now), 0);
    }
}
