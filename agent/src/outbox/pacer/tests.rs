//! Tests the pacer on a simulated link whose TCP keeps growing its window.

use rollcall_proto::device;

use super::*;

const KIB: usize = 1024;
const TICK: Duration = Duration::from_millis(10);

/// A pacer and its queue. The socket accepts twice as much as the link delivers, as in slow start.
struct Link {
    pacer: Pacer,
    queue: ResultQueue<()>,
    now: Instant,
    round_trip: Duration,
}

impl Link {
    fn new(round_trip_millis: u64) -> Self {
        let (now, round_trip) = (Instant::now(), Duration::from_millis(round_trip_millis));
        Self { pacer: Pacer::new(now), queue: ResultQueue::default(), now, round_trip }
    }

    fn reply(&mut self, tag: u64, bytes: usize) {
        let (payload, payload_bytes) = (vec![0; bytes].into(), bytes as u64);
        let result = device::Result { tag, payload, payload_bytes, ..Default::default() };
        self.queue.push_result(1, None, Box::new(result));
    }

    fn pop(&mut self) -> Option<Frame> {
        self.pacer.pop(&mut self.queue, SLOW_CHUNK_BYTES, self.now).and_then(|(request, _)| request.frame)
    }

    /// Delivers a result at `rate` KiB/s. Returns the longest delay in the link's queue, and how long the
    /// link was idle.
    fn upload(&mut self, bytes: usize, rate: u32) -> (Duration, Duration) {
        let (mut acks, mut idle_at, mut writable_at) = (VecDeque::new(), self.now, self.now);
        let (mut longest, mut idle) = (Duration::ZERO, Duration::ZERO);
        self.reply(1, bytes);
        while self.queue.has_parts() || !acks.is_empty() {
            while acks.front().is_some_and(|at| *at <= self.now) {
                acks.pop_front();
                assert!(self.pacer.acknowledge(self.now));
            }
            while writable_at < self.now + TICK
                && let Some(frame) = self.pop()
            {
                let bytes = match frame {
                    Frame::Result(result) => result.payload.len(),
                    Frame::Chunk(chunk) => chunk.data.len(),
                    _ => {
                        acks.push_back(idle_at.max(self.now) + self.round_trip);
                        continue;
                    }
                };
                let time = Duration::from_secs(bytes as u64) / 1024 / rate;
                idle += self.now.saturating_duration_since(idle_at);
                idle_at = idle_at.max(self.now) + time;
                writable_at = writable_at.max(self.now) + time / 2;
                longest = longest.max(idle_at - self.now);
            }
            self.now += TICK;
        }
        (longest, idle)
    }

    /// Sends more than the limit of a slow link, and lets the `Ack` become late.
    fn late() -> Self {
        let mut link = Self::new(100);
        link.upload(128 * KIB, 1_000);
        link.now += PROBE_INTERVAL;
        link.reply(1, 1024 * KIB);
        (0..4).for_each(|_| assert!(link.pop().is_some()));
        link.now += Duration::from_secs(1);
        link
    }
}

#[test]
fn slow_link_stays_busy_and_its_queue_short() {
    for rate in [8, 32, 128] {
        let (delay, idle) = Link::new(100).upload(2048 * KIB, rate);
        let floor = Duration::from_secs(64) / rate;
        assert!(
            delay < floor + Duration::from_secs(2),
            "a small result would wait {delay:?} at {rate} KiB/s"
        );
        assert!(idle < Duration::from_secs(2048) / rate / 50, "idle for {idle:?} at {rate} KiB/s");
    }
}

#[test]
fn fast_link_stays_busy_however_distant() {
    for round_trip in [1, 100, 2_000] {
        let (_, idle) = Link::new(round_trip).upload(16_384 * KIB, 1_000);
        assert!(idle < Duration::from_millis(500), "idle for {idle:?} at {round_trip} ms");
    }
}

#[test]
fn limit_ends_when_a_slow_link_becomes_fast() {
    let mut link = Link::new(100);
    link.upload(512 * KIB, 32);
    let (_, idle) = link.upload(16_384 * KIB, 1_000);
    assert!(idle < Duration::from_secs(1), "the link was idle for {idle:?}");
}

#[test]
fn longer_round_trip_is_not_taken_for_a_slow_link_for_long() {
    for (pause, max_idle) in [(MEASUREMENT_INTERVAL, 1), (Duration::ZERO, 30)] {
        let mut link = Link::new(20);
        link.upload(128 * KIB, 1_000);
        link.now += pause;
        link.round_trip = Duration::from_millis(1_500);
        let (_, idle) = link.upload(16_384 * KIB, 1_000);
        assert!(idle < Duration::from_secs(max_idle), "idle for {idle:?} after a pause of {pause:?}");
    }
}

#[test]
fn late_acknowledgement_holds_back_only_large_results() {
    let mut link = Link::late();
    link.reply(2, 10);
    assert!(matches!(link.pop(), Some(Frame::AckRequest(_))));
    assert!(matches!(link.pop(), Some(Frame::Result(result)) if result.tag == 2));
    assert_eq!(link.pop(), None);
}

#[test]
fn acknowledgement_behind_a_large_call_is_not_late() {
    let mut link = Link::late();
    link.pacer.call_chunk_received(link.now);
    assert!(matches!(link.pop(), Some(Frame::Chunk(_))));
}

#[test]
fn acknowledgements_of_results_are_not_taken_for_those_of_probes() {
    let mut link = Link::new(100);
    for _ in 0..2 {
        link.reply(1, 70 * KIB);
        link.queue.request_ack();
        while link.pop().is_some() {}
        link.now += PROBE_INTERVAL;
    }
    assert_eq!([(); 6].map(|()| link.pacer.acknowledge(link.now)), [true, true, false, true, false, false]);
}
