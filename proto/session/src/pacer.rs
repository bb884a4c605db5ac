//! Limits the large payloads in transit on one connection to little more than its link holds.
//!
//! A small frame cannot overtake data in the buffers of a socket, a proxy or a link, which can hold
//! minutes of data. The sender therefore puts *probes* between chunks. Each response shows how much has
//! arrived, and when. The limit is chosen so that a probe waits in queues for only a short time. The peer's
//! clock separates that time from the wait of the response, which a large payload from the peer can cause.
//!
//! Like TCP's congestion window, the limit starts small. The first responses measure the rate, so the
//! limit stays ahead of TCP's slow start.
//!
//! A late response can also mean that the round trip has grown. To find out, the pacer lets the link
//! drain, and sends a probe that has nothing ahead of it.

use std::{collections::VecDeque, ops::Sub, time::Duration};

use crate::Timestamp;

/// How much a pacer may queue on its path.
#[derive(Debug)]
pub struct PacerProfile {
    /// How long data may wait in queues, in addition to the allowance for TCP's slow start.
    queue_delay: Duration,
    max_slow_start_delay: Duration,
    initial_limit: u64,
    min_limit: u64,
    min_restart_delay: Duration,
    max_probe_spacing: u64,
    /// Any delay beyond this counts as queueing, even on a drained connection. Otherwise several pacers on
    /// one path would each take the others' queue for distance, and add their own.
    max_round_trip: Duration,
}

impl PacerProfile {
    /// For a device's connection. The initial limit is about what TCP sends in its first two round trips,
    /// and takes 8 s at 32 kbit/s.
    pub const DEVICE: Self = Self {
        queue_delay: Duration::from_millis(500),
        max_slow_start_delay: Duration::from_secs(3),
        initial_limit: 32 * 1024,
        min_limit: 16 * 1024,
        min_restart_delay: RESTART_DELAY,
        max_probe_spacing: MAX_PROBE_SPACING,
        max_round_trip: Duration::MAX,
    };
    /// For a link between nodes. The heartbeats of Raft and of other links share the path's queue, and
    /// time out in less than a second.
    pub const NODE: Self = Self {
        queue_delay: Duration::from_millis(200),
        max_slow_start_delay: Duration::from_millis(200),
        initial_limit: 12 * 1024,
        min_limit: 4 * 1024,
        min_restart_delay: Duration::from_secs(1),
        max_probe_spacing: MAX_PROBE_SPACING,
        max_round_trip: Duration::from_millis(500),
    };
    /// For the connection that carries a link's large payloads. Its responses must show progress about once a
    /// second, even just after the path has slowed down to 1 Mbit/s.
    pub const NODE_BULK: Self = Self { max_probe_spacing: 64 * 1024, ..Self::NODE };

    /// Returns how long a probe may wait in queues on its way to the peer.
    fn allowed_delay(&self, round_trip: Duration) -> Duration {
        self.queue_delay + (round_trip * SLOW_START_ROUND_TRIPS).min(self.max_slow_start_delay)
    }
}

/// TCP's slow start keeps data in the socket's queue for this many round trips.
const SLOW_START_ROUND_TRIPS: u32 = 3;
const MAX_LIMIT: u64 = 64 * 1024 * 1024;
/// The limit starts again after a pause of at most this length, in which the link may have changed.
const RESTART_DELAY: Duration = Duration::from_secs(20);
/// The data between two probes is sent together, so fewer probes would mostly measure its own queue.
const PROBES_PER_LIMIT: u64 = 16;
const MIN_PROBE_SPACING: u64 = 4 * 1024;
const MAX_PROBE_SPACING: u64 = 1024 * 1024;
const MAX_PROBE_INTERVAL: Duration = Duration::from_millis(250);
const MAX_PROBES: usize = 256;
const MEASUREMENT_INTERVAL: Duration = Duration::from_secs(1);
/// Draining leaves the link idle for one round trip, so it happens at most once in this many.
const ROUND_TRIPS_PER_DRAIN: u32 = 30;
/// Jitter hides a transmission time that is shorter than the delay divided by this.
const RESOLUTION: u32 = 16;

/// Decides when one connection may send the parts of large payloads.
#[derive(Debug)]
pub struct Pacer<T> {
    /// The pending probes, oldest first.
    probes: VecDeque<Probe<T>>,
    profile: &'static PacerProfile,
    limit: u64,
    duplex_limit: u64,
    sent: u64,
    probed: u64,
    delivered: u64,
    parts_received: u64,
    round_trip: Option<Duration>,
    /// When the fastest probe since the latest measurement was sent, and the peer's clock at its arrival.
    fastest: Option<(T, Duration)>,
    is_draining: bool,
    /// True if a part of a large payload was sent since the latest probe.
    has_unprobed_part: bool,
    probed_at: T,
    /// When the latest measurement of the round trip began.
    measured_at: Option<T>,
    /// When data was sent on an empty link, until the first of it has been delivered.
    burst_at: Option<T>,
    acknowledged_at: T,
}

#[derive(Debug)]
struct Probe<T> {
    number: u32,
    at: T,
    burst_at: Option<T>,
    sent: u64,
    in_transit: u64,
    parts_received: u64,
}

/// The time from a probe to its response.
#[derive(Debug, Clone, Copy)]
struct Delays {
    total: Duration,
    /// The part that the probe has spent in queues.
    queued: Duration,
    /// The recent minimum.
    round_trip: Duration,
}

impl<T: Timestamp + Sub<Output = Duration>> Pacer<T> {
    /// Creates the pacer for a device's link of unknown speed.
    ///
    /// `duplex_limit` is for peers that do not report their clock, and otherwise 0. It is the minimum
    /// limit while their responses wait behind a large payload, and say little about this direction.
    pub fn new(duplex_limit: u64, now: T) -> Self {
        Self { duplex_limit, ..Self::with_profile(&PacerProfile::DEVICE, now) }
    }

    /// Creates the pacer for a link of unknown speed, whose peer reports its clock.
    pub fn with_profile(profile: &'static PacerProfile, now: T) -> Self {
        Self {
            probes: VecDeque::new(),
            profile,
            limit: profile.initial_limit,
            duplex_limit: 0,
            sent: 0,
            probed: 0,
            delivered: 0,
            parts_received: 0,
            round_trip: None,
            fastest: None,
            is_draining: false,
            has_unprobed_part: false,
            probed_at: now,
            measured_at: None,
            burst_at: None,
            acknowledged_at: now,
        }
    }

    /// Returns true if a probe must precede the next part. `has_parts` is false if none is ready.
    pub fn is_probe_due(&self, has_parts: bool, now: T) -> bool {
        let unprobed = self.sent - self.probed;
        if unprobed == 0 {
            let is_stale = self.measured_at.is_none_or(|at| now >= at + MEASUREMENT_INTERVAL);
            return has_parts && self.probes.is_empty() && is_stale;
        }
        let is_due = (self.has_unprobed_part && !has_parts)
            || unprobed >= self.chunk_limit(now) as u64
            || now >= self.probed_at + MAX_PROBE_INTERVAL;
        is_due && self.probes.len() < MAX_PROBES
    }

    /// Returns the maximum size of the next chunk, which is also the spacing of probes, or 0 if large
    /// payloads have to wait.
    pub fn chunk_limit(&self, now: T) -> usize {
        let limit = match self.probes.front() {
            _ if self.is_draining => 0,
            Some(oldest) if self.is_behind_payload(oldest) => self.limit.max(self.duplex_limit),
            // The link may have become much slower, which only the response will tell.
            Some(oldest) if self.is_overdue(oldest, now) => self.profile.min_limit,
            _ => self.limit,
        };
        if self.sent - self.delivered < limit { self.probe_spacing() as usize } else { 0 }
    }

    /// Returns how many bytes the link carries in a short time, even while large payloads have to wait.
    pub fn batch_limit(&self, now: T) -> usize {
        let is_known = match self.probes.front() {
            Some(oldest) => !self.is_overdue(oldest, now),
            None => now < self.restart_at(),
        };
        (if is_known { self.probe_spacing() } else { MIN_PROBE_SPACING }) as usize
    }

    /// Returns how many of the recorded bytes are known to have arrived.
    pub fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Returns how many of the recorded bytes are not known to have arrived yet.
    pub fn in_transit(&self) -> u64 {
        self.sent - self.delivered
    }

    /// Returns when the oldest pending probe was sent.
    pub fn waiting_since(&self) -> Option<T> {
        self.probes.front().map(|probe| probe.at)
    }

    /// Records a payload of `bytes` that is sent in one frame, and returns true, if the link is known to
    /// have room for it. Otherwise the payload should be sent in parts.
    pub fn try_send_whole(&mut self, bytes: usize, now: T) -> bool {
        let is_measured = self.round_trip.is_some() && now < self.restart_at();
        let fits = self.sent - self.delivered + bytes as u64 <= self.limit && self.chunk_limit(now) > 0;
        if is_measured && fits {
            self.add_sent(bytes, now);
        }
        is_measured && fits
    }

    /// Records that a part of a large payload has been sent.
    pub fn part_sent(&mut self, bytes: usize, now: T) {
        self.has_unprobed_part = true;
        self.add_sent(bytes, now);
    }

    /// Records a batch of frames that is sent regardless of the limit, so that it measures the link too.
    pub fn batch_sent(&mut self, bytes: usize, now: T) {
        // Otherwise a steady flow of batches would make large payloads wait forever.
        if self.chunk_limit(now) > 0 {
            self.add_sent(bytes, now);
        }
    }

    fn add_sent(&mut self, bytes: usize, now: T) {
        if self.sent == self.delivered {
            self.burst_at = Some(now);
        }
        self.sent += bytes as u64;
    }

    /// Records that a part of a large payload has arrived from the peer.
    pub fn part_received(&mut self) {
        self.parts_received += 1;
    }

    /// Records that the probe `number` follows the parts so far. Numbers increase, and may wrap around.
    pub fn probe_sent(&mut self, number: u32, now: T) {
        let Self { burst_at, sent, parts_received, .. } = *self;
        let in_transit = sent - self.delivered;
        if in_transit == 0 {
            self.measured_at = Some(now);
        }
        if self.probes.is_empty() && now >= self.restart_at() {
            self.limit = self.limit.min(self.profile.initial_limit);
        }
        (self.probed, self.probed_at, self.has_unprobed_part) = (sent, now, false);
        self.probes.push_back(Probe { number, at: now, burst_at, sent, in_transit, parts_received });
    }

    /// Handles the response to the probe `number`, which also stands for all earlier probes. `clock` is
    /// the peer's time at which the probe arrived, if the response reports it.
    pub fn acknowledge(&mut self, number: u32, clock: Option<Duration>, now: T) {
        let is_answered = |probe: &&Probe<T>| number.wrapping_sub(probe.number) <= u32::MAX / 2;
        let answered = self.probes.iter().take_while(is_answered).count();
        let Some(probe) = self.probes.drain(..answered).next_back() else { return };
        (self.delivered, self.acknowledged_at) = (probe.sent, now);
        let delay = (now.max(probe.at) - probe.at).max(Duration::from_millis(1));
        let queued = match clock {
            Some(clock) => self.time_in_queue(&probe, clock).min(delay),
            None => delay.saturating_sub(self.round_trip.unwrap_or(delay)),
        };
        let queued = queued.max(delay.saturating_sub(self.profile.max_round_trip));
        let is_measurement = probe.in_transit == 0 && !self.is_behind_payload(&probe);
        let round_trip = match self.round_trip {
            Some(shortest) if !is_measurement => shortest.min(delay - queued),
            _ => delay,
        };
        self.round_trip = Some(round_trip);
        if probe.in_transit > 0 {
            self.burst_at = None;
            self.adjust_limit(&probe, Delays { total: delay, queued, round_trip }, now);
        }
        self.is_draining &= self.sent > self.delivered;
    }

    /// Returns how much longer `probe` took to reach the peer than the fastest one since the latest
    /// measurement. The offset between the two clocks cancels out.
    fn time_in_queue(&mut self, probe: &Probe<T>, clock: Duration) -> Duration {
        let fastest = self.fastest.filter(|_| probe.in_transit > 0);
        let queued = fastest.and_then(|(at, arrival)| clock.checked_sub(arrival)?.checked_sub(probe.at - at));
        if queued.is_none() {
            self.fastest = Some((probe.at, clock));
        }
        queued.unwrap_or_default()
    }

    fn adjust_limit(&mut self, probe: &Probe<T>, delays: Delays, now: T) {
        let Delays { total, queued, round_trip } = delays;
        let (allowed, unqueued) = (self.profile.allowed_delay(round_trip), total - queued);
        let is_behind_payload = self.is_behind_payload(probe);
        // Without the peer's clock, the delay may have arisen in either direction.
        let is_ambiguous = is_behind_payload && self.fastest.is_none();
        let transmission = match probe.burst_at.filter(|_| !is_ambiguous) {
            // A burst leaves the link idle until its responses arrive, which is not transmission time.
            Some(at) => (probe.at - at + queued).clamp(total / RESOLUTION, total),
            None => total,
        };
        let estimate = (probe.in_transit as f64 * (unqueued + allowed).div_duration_f64(transmission)) as u64;
        // The estimate grows slowly if responses take long, so the limit doubles while there is no queue.
        let estimate = if queued < allowed / 4 { estimate.max(2 * probe.in_transit) } else { estimate };
        // A timely response never lowers the limit, because there may have been little to send.
        let floor = match (queued > allowed, is_ambiguous) {
            (false, _) => self.limit,
            (true, true) => self.limit.min(self.duplex_limit),
            (true, false) => 0,
        };
        self.limit = estimate.max(floor).clamp(self.profile.min_limit, MAX_LIMIT);
        // A slight delay is usual on a full link, and a lower limit removes it.
        let is_unexplained =
            queued > allowed && (queued > allowed * 3 / 2 || estimate < self.profile.min_limit);
        let idle_time = if is_behind_payload { unqueued } else { round_trip };
        let may_drain = self.measured_at.is_none_or(|at| now >= at + idle_time * ROUND_TRIPS_PER_DRAIN);
        self.is_draining |= is_unexplained && may_drain && !is_ambiguous;
    }

    /// Returns when a pause makes the limit start again. Like draining, a restart costs one round trip.
    fn restart_at(&self) -> T {
        let delay = self.round_trip.unwrap_or_default() * ROUND_TRIPS_PER_DRAIN;
        self.acknowledged_at + delay.clamp(self.profile.min_restart_delay, RESTART_DELAY)
    }

    fn probe_spacing(&self) -> u64 {
        (self.limit / PROBES_PER_LIMIT).clamp(MIN_PROBE_SPACING, self.profile.max_probe_spacing)
    }

    fn is_behind_payload(&self, probe: &Probe<T>) -> bool {
        self.parts_received > probe.parts_received
    }

    fn is_overdue(&self, probe: &Probe<T>, now: T) -> bool {
        self.round_trip
            .is_some_and(|round_trip| now > probe.at + round_trip + self.profile.allowed_delay(round_trip))
    }
}

#[cfg(test)]
mod script;
#[cfg(test)]
mod tests;
