//! Tests the pacer on a simulated link with an unlimited buffer.

use super::*;
use crate::limits::CHUNK_BYTES;

const KIB: usize = 1024;
const MIB: usize = 1024 * KIB;
const CLOCK_OFFSET: Duration = Duration::from_secs(86_400);

struct Link {
    pacer: Pacer<Duration>,
    now: Duration,
    round_trip: Duration,
    /// How long responses wait behind a large payload from the peer.
    response_queue: Duration,
    has_clock: bool,
    /// The round trip from this time on.
    change: Option<(Duration, Duration)>,
    /// The number of the latest probe. It wraps around early.
    number: u32,
}

/// The longest delay in the link's buffer, and how long the link was idle.
#[derive(Debug, Default)]
struct Transfer {
    delay: Duration,
    idle: Duration,
}

impl Link {
    fn new(round_trip_millis: u64) -> Self {
        let (now, round_trip) = (Duration::ZERO, Duration::from_millis(round_trip_millis));
        let (pacer, response_queue) = (Pacer::new(0, now), Duration::ZERO);
        Self { pacer, now, round_trip, response_queue, has_clock: true, change: None, number: u32::MAX - 3 }
    }

    fn without_clock(round_trip_millis: u64) -> Self {
        let pacer = Pacer::new(MIB as u64, Duration::ZERO);
        Self { pacer, has_clock: false, ..Self::new(round_trip_millis) }
    }

    fn of_both_kinds(round_trip_millis: u64) -> [Self; 2] {
        [Self::new(round_trip_millis), Self::without_clock(round_trip_millis)]
    }

    fn probe_if_due(&mut self, has_parts: bool) -> bool {
        let is_due = self.pacer.is_probe_due(has_parts, self.now);
        if is_due {
            self.number = self.number.wrapping_add(1);
            self.pacer.probe_sent(self.number, self.now);
        }
        is_due
    }

    /// Sends all that the pacer allows, and returns the number of bytes.
    fn burst(&mut self) -> usize {
        let mut total = 0;
        loop {
            self.probe_if_due(true);
            match self.pacer.chunk_limit(self.now).min(CHUNK_BYTES) {
                0 => return total,
                bytes => {
                    self.pacer.part_sent(bytes, self.now);
                    total += bytes;
                }
            }
        }
    }

    /// Delivers `bytes` at `rate` KiB/s.
    fn send(&mut self, mut bytes: usize, rate: u32) -> Transfer {
        let (mut responses, mut idle_at, mut transfer) = (VecDeque::new(), self.now, Transfer::default());
        loop {
            if let Some((_, round_trip)) = self.change.take_if(|(at, _)| self.now >= *at) {
                self.round_trip = round_trip;
            }
            if self.probe_if_due(bytes > 0) {
                responses.push_back((self.number, idle_at.max(self.now) + self.round_trip / 2));
            }
            let chunk = self.pacer.chunk_limit(self.now).min(CHUNK_BYTES).min(bytes);
            if chunk > 0 {
                bytes -= chunk;
                self.pacer.part_sent(chunk, self.now);
                transfer.idle += self.now.saturating_sub(idle_at);
                idle_at = idle_at.max(self.now) + Duration::from_secs(chunk as u64) / 1024 / rate;
                transfer.delay = transfer.delay.max(idle_at - self.now);
            } else if let Some((number, arrival)) = responses.pop_front() {
                self.now = arrival + self.round_trip / 2 + self.response_queue;
                if !self.response_queue.is_zero() {
                    self.pacer.part_received();
                }
                self.pacer.acknowledge(number, self.has_clock.then_some(arrival + CLOCK_OFFSET), self.now);
            } else {
                assert_eq!(bytes, 0, "the pacer is waiting without a pending probe");
                return transfer;
            }
        }
    }
}

#[test]
fn slow_link_stays_busy_and_its_buffer_short() {
    for (rate, round_trip, first, later) in [(4, 600, 9, 5), (4, 50, 9, 5), (32, 400, 3, 3), (256, 100, 2, 2)]
    {
        for mut link in Link::of_both_kinds(round_trip) {
            for max_delay in [first, later] {
                let transfer = link.send(MIB, rate);
                assert!(transfer.delay < Duration::from_secs(max_delay), "{transfer:?} at {rate} KiB/s");
                assert!(transfer.idle < Duration::from_secs(40) / rate, "{transfer:?} at {rate} KiB/s");
            }
        }
    }
}

#[test]
fn fast_link_is_measured_in_one_round_trip_however_distant() {
    for mut link in [1, 100, 600, 2_000].into_iter().flat_map(Link::of_both_kinds) {
        let round_trip = link.round_trip;
        assert!(link.send(1_000_000, 100_000).idle <= round_trip, "at {round_trip:?}");
        link.send(64 * MIB, 10_000);
        link.now += RESTART_DELAY / 2;
        assert_eq!(link.send(16 * MIB, 10_000).idle, Duration::ZERO, "at {round_trip:?}");
    }
}

#[test]
fn limit_follows_the_rate_of_the_link() {
    for mut link in Link::of_both_kinds(100) {
        link.send(64 * MIB, 10_000);
        link.send(16 * MIB, 32);
        let slow = link.send(MIB, 32);
        assert!(slow.delay < Duration::from_secs(2), "{slow:?}");
        let fast = link.send(16 * MIB, 1_000);
        assert!(fast.idle <= link.round_trip, "{fast:?}");
    }
}

#[test]
fn queue_in_the_other_direction_neither_slows_a_fast_link_nor_floods_a_slow_one() {
    for (bytes, rate) in [(16 * MIB, 256), (MIB, 16)] {
        let mut link = Link::new(100);
        link.send(8 * KIB, rate);
        link.response_queue = Duration::from_secs(4);
        let transfer = link.send(bytes, rate);
        assert!(transfer.delay < Duration::from_secs(9), "{transfer:?} at {rate} KiB/s");
        assert!(transfer.idle < link.response_queue * 2, "{transfer:?} at {rate} KiB/s");
    }
}

#[test]
fn limit_stays_within_its_bounds_whatever_the_clock_reports() {
    let mut link = Link::new(100);
    for millis in [u64::MAX, 0, u64::MAX, 7, 0, 1 << 40] {
        link.burst();
        link.now += link.round_trip;
        link.pacer.acknowledge(link.number, Some(Duration::from_millis(millis)), link.now);
        assert!((PacerProfile::DEVICE.min_limit..=MAX_LIMIT).contains(&(link.pacer.limit)));
        assert_ne!(link.pacer.chunk_limit(link.now), 0);
    }
}

#[test]
fn longer_round_trip_is_not_taken_for_a_slow_link() {
    for mut link in Link::of_both_kinds(20) {
        link.change = Some((Duration::from_secs(2), Duration::from_secs(2)));
        let transfer = link.send(4 * MIB, 100);
        assert!(transfer.idle < link.round_trip * 4, "{transfer:?}");
    }
}

#[test]
fn response_without_a_clock_is_not_late_behind_a_large_payload() {
    let mut link = Link::without_clock(100);
    link.send(16 * MIB, 1_000);
    link.pacer.part_sent(CHUNK_BYTES, link.now);
    assert!(link.probe_if_due(false));
    link.pacer.part_received();
    link.now += Duration::from_secs(10);
    assert_ne!(link.pacer.chunk_limit(link.now), 0);
    link.pacer.acknowledge(link.number, None, link.now);
    assert!(link.burst() > MIB / 2);
}

#[test]
fn only_a_payload_that_arrives_after_a_probe_raises_the_limit() {
    let mut link = Link::without_clock(100);
    link.pacer.part_received();
    let first = link.burst();
    assert_eq!(first as u64, PacerProfile::DEVICE.initial_limit);
    link.pacer.part_received();
    assert_eq!(first + link.burst(), MIB);
}

#[test]
fn later_response_stands_for_unanswered_probes() {
    let mut link = Link::new(100);
    let earlier = link.number;
    link.burst();
    link.pacer.acknowledge(earlier, None, link.now);
    assert_eq!(link.burst(), 0);
    link.pacer.acknowledge(link.number.wrapping_add(1), None, link.now);
    assert_ne!(link.burst(), 0);
}

#[test]
fn payload_is_sent_whole_only_if_the_link_is_known_to_have_room() {
    let mut link = Link::new(100);
    assert!(!link.pacer.try_send_whole(10 * KIB, link.now));
    link.send(MIB, 4);
    assert_eq!(
        [60, 10, 10].map(|size| link.pacer.try_send_whole(size * KIB, link.now)),
        [false, true, false]
    );

    let mut link = Link::new(100);
    link.send(MIB, 10_000);
    assert!(link.pacer.try_send_whole(60 * KIB, link.now));
    assert!(!link.probe_if_due(false), "a fast link should not need a probe for each call");
    assert!(!link.pacer.try_send_whole(60 * KIB, link.now + RESTART_DELAY));
}

#[test]
fn pending_probes_are_bounded() {
    let mut link = Link::new(100);
    for _ in 0..10 * MAX_PROBES {
        link.pacer.part_sent(1, link.now);
        link.probe_if_due(false);
    }
    assert_eq!(link.pacer.probes.len(), MAX_PROBES);
}

#[test]
fn batches_follow_the_latest_measurement() {
    let mut link = Link::new(100);
    assert_eq!(link.pacer.batch_limit(link.now), 4 * KIB);
    link.send(16 * MIB, 10_000);
    assert!(link.pacer.batch_limit(link.now) > CHUNK_BYTES);
    assert_eq!(link.pacer.batch_limit(link.now + RESTART_DELAY), 4 * KIB);
    link.pacer.part_sent(CHUNK_BYTES, link.now);
    assert!(link.probe_if_due(false));
    assert_eq!(link.pacer.batch_limit(link.now + Duration::from_secs(1)), 4 * KIB);
}

#[test]
fn batches_cannot_hold_back_large_payloads_forever() {
    let mut link = Link::new(100);
    link.pacer.batch_sent(MIB, link.now);
    assert_eq!(link.pacer.chunk_limit(link.now), 0);
    assert!(link.probe_if_due(true));
    link.pacer.batch_sent(64 * MIB, link.now);
    link.now += link.round_trip;
    link.pacer.acknowledge(link.number, Some(CLOCK_OFFSET), link.now);
    assert_ne!(link.pacer.chunk_limit(link.now), 0);
}

#[test]
fn link_between_nodes_stays_busy_with_a_short_queue() {
    for (round_trip, rate) in [(2, 32), (100, 128), (300, 32), (300, 128), (300, 10_000)] {
        let pacer = Pacer::with_profile(&PacerProfile::NODE, Duration::ZERO);
        let mut link = Link { pacer, ..Link::new(round_trip) };
        let transfer = link.send(30 * rate as usize * KIB, rate);
        let is_good = transfer.delay < Duration::from_millis(750) && transfer.idle < Duration::from_secs(2);
        assert!(is_good, "{round_trip} ms, {rate} KiB/s: {transfer:?}");
    }
}

#[test]
fn link_between_nodes_restarts_sooner_if_that_costs_less() {
    for (round_trip, pause, restarts) in [(2, 2, true), (300, 2, false), (300, 10, true)] {
        let pacer = Pacer::with_profile(&PacerProfile::NODE, Duration::ZERO);
        let mut link = Link { pacer, ..Link::new(round_trip) };
        link.send(16 * MIB, 10_000);
        link.now += Duration::from_secs(pause);
        assert_eq!(link.burst() == 12 * KIB, restarts, "{round_trip} ms, after {pause} s");
    }
}

#[test]
fn link_between_nodes_does_not_add_to_the_queue_of_other_links() {
    // To one pacer, the queue of the others looks like a long round trip.
    for round_trip in [700, 1_200, 2_000] {
        let pacer = Pacer::with_profile(&PacerProfile::NODE, Duration::ZERO);
        let transfer = Link { pacer, ..Link::new(round_trip) }.send(MIB, 128);
        assert!(transfer.delay < Duration::from_millis(500), "{round_trip} ms: {transfer:?}");
    }
}
