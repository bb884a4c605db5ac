//! Holds large results back while they queue in the network.
//!
//! `TCP_NOTSENT_LOWAT` keeps the socket's queue short, but TCP still fills the queue of a slow link,
//! which can hold seconds of data. The agent therefore sends probes, which are `AckRequest` frames,
//! between chunks. While an `Ack` is late, and on a link that has proved slow, it sends only enough to
//! keep the link busy.
//!
//! A late `Ack` can also mean that the round trip has grown. To find out, the pacer occasionally lets a
//! slow link drain, and sends a probe that has nothing ahead of it.

use std::{collections::VecDeque, time::Duration};

use rollcall_proto::device::{AckRequest, AttachRequest, attach_request::Frame};
use rollcall_session::{ResultQueue, limits::SLOW_CHUNK_BYTES};
use tokio::time::Instant;

const PROBE_INTERVAL: Duration = Duration::from_millis(250);
const MAX_PROBES: usize = 64;
/// An `Ack` is late after this time and [`ROUND_TRIPS`].
const QUEUE_DELAY: Duration = Duration::from_millis(500);
/// TCP's slow start needs this many round trips to empty the socket's queue.
const ROUND_TRIPS: u32 = 4;
/// The unacknowledged bytes that keep a slow link busy. A link is slow from a late `Ack` that shows it
/// cannot deliver twice as much in time, until it has delivered this much in time.
const SLOW_LIMIT: u64 = 64 * 1024;
/// The round trip is measured anew once the link has been idle or slow for this long.
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(20);

/// Decides when one connection may send the parts of large results.
#[derive(Debug)]
pub(super) struct Pacer {
    /// The pending `AckRequest` frames, oldest first.
    requests: VecDeque<Request>,
    sent: u64,
    delivered: u64,
    round_trip: Option<Duration>,
    is_slow: bool,
    needs_probe: bool,
    probe_at: Instant,
    measure_at: Instant,
    call_chunk_at: Instant,
}

#[derive(Debug)]
struct Request {
    purpose: Purpose,
    at: Instant,
    sent: u64,
    in_transit: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// The agent's core has requested the acknowledgement.
    Results,
    Probe,
    /// A probe that has nothing ahead of it.
    Measurement,
}

impl Pacer {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            requests: VecDeque::new(),
            sent: 0,
            delivered: 0,
            round_trip: None,
            is_slow: false,
            needs_probe: false,
            probe_at: now,
            measure_at: now,
            call_chunk_at: now,
        }
    }

    /// Returns a probe, or what [`ResultQueue::pop_limited`] may return now.
    pub(super) fn pop<C>(
        &mut self,
        queue: &mut ResultQueue<C>,
        mut chunk_limit: usize,
        now: Instant,
    ) -> Option<(AttachRequest, Option<C>)> {
        if queue.has_parts() {
            let limit = self.chunk_limit(now);
            if let Some(purpose) = self.due_probe(limit.is_some(), now) {
                self.add_request(purpose, now);
                return Some((
                    AttachRequest { slot: 0, frame: Some(Frame::AckRequest(AckRequest {})) },
                    None,
                ));
            }
            chunk_limit = limit.map_or(chunk_limit, |limit| limit.min(chunk_limit));
        }
        let (request, call) = queue.pop_limited(chunk_limit)?;
        match &request.frame {
            Some(Frame::Chunk(chunk)) => self.add_part(chunk.data.len(), now),
            Some(Frame::Result(result)) if (result.payload.len() as u64) < result.payload_bytes => {
                self.add_part(result.payload.len(), now);
            }
            Some(Frame::AckRequest(_)) => self.add_request(Purpose::Results, now),
            _ => {}
        }
        Some((request, call))
    }

    /// Records that a large call is arriving. An `Ack` that waits behind it is not late.
    pub(super) fn call_chunk_received(&mut self, now: Instant) {
        self.call_chunk_at = now;
    }

    /// Handles an `Ack`. Returns true if it responds to a probe.
    pub(super) fn acknowledge(&mut self, now: Instant) -> bool {
        let Some(request) = self.requests.pop_front() else { return false };
        self.delivered = request.sent;
        let delay = now.saturating_duration_since(request.at);
        let shortest = self.round_trip.filter(|_| request.purpose != Purpose::Measurement);
        let round_trip = *self.round_trip.insert(shortest.map_or(delay, |shortest| shortest.min(delay)));
        if self.is_late(request.at, now) {
            let bytes_in_time = request.in_transit as f64 * max_delay(round_trip).div_duration_f64(delay);
            self.is_slow = bytes_in_time < (2 * SLOW_LIMIT) as f64;
        } else if request.in_transit >= SLOW_LIMIT {
            self.is_slow = false;
        }
        request.purpose != Purpose::Results
    }

    fn due_probe(&self, is_limited: bool, now: Instant) -> Option<Purpose> {
        if self.requests.is_empty() && now >= self.measure_at {
            return Some(Purpose::Measurement);
        }
        let probed = self.requests.back().map_or(self.delivered, |request| request.sent);
        let is_due = self.needs_probe || (is_limited && self.sent > probed);
        (is_due && self.requests.len() < MAX_PROBES).then_some(Purpose::Probe)
    }

    fn add_part(&mut self, bytes: usize, now: Instant) {
        self.sent += bytes as u64;
        if now >= self.probe_at {
            (self.needs_probe, self.probe_at) = (true, now + PROBE_INTERVAL);
        }
        if !self.is_slow {
            self.measure_at = now + MEASUREMENT_INTERVAL;
        }
    }

    fn add_request(&mut self, purpose: Purpose, now: Instant) {
        self.needs_probe = false;
        if purpose == Purpose::Measurement {
            self.measure_at = now + MEASUREMENT_INTERVAL;
        }
        let (sent, in_transit) = (self.sent, self.sent - self.delivered);
        self.requests.push_back(Request { purpose, at: now, sent, in_transit });
    }

    fn is_late(&self, sent_at: Instant, now: Instant) -> bool {
        let since = sent_at.max(self.call_chunk_at);
        self.round_trip.is_some_and(|round_trip| now > since + max_delay(round_trip))
    }

    /// Returns the maximum size of the next chunk, if the pacer limits it.
    fn chunk_limit(&self, now: Instant) -> Option<usize> {
        // On a slow link, only an arriving call lifts the limit.
        let since = if self.is_slow { self.call_chunk_at } else { self.requests.front()?.at };
        let is_draining = now >= self.measure_at;
        let is_full = self.sent - self.delivered > SLOW_LIMIT;
        self.is_late(since, now).then_some(if is_draining || is_full { 0 } else { SLOW_CHUNK_BYTES })
    }
}

fn max_delay(round_trip: Duration) -> Duration {
    QUEUE_DELAY + round_trip * ROUND_TRIPS
}

#[cfg(test)]
mod tests;
