//! Paces large results, with `AckRequest` frames as the probes of a [`Pacer`].
//!
//! `TCP_NOTSENT_LOWAT` keeps the socket's queue short, but TCP still fills the queue of a slow link.

use std::{collections::VecDeque, time::Duration};

use rollcall_proto::device::{Ack, AckRequest, AttachRequest, attach_request::Frame};
use rollcall_session::{Pacer, ResultQueue};
use tokio::time::Instant;

/// Takes frames from the queue of one connection, and puts probes between them.
#[derive(Debug)]
pub(super) struct ResultPacer {
    pacer: Pacer<Instant>,
    /// The pending `AckRequest` frames, oldest first.
    requests: VecDeque<Request>,
    probes: u32,
}

#[derive(Debug)]
enum Request {
    /// The agent's core has requested the acknowledgement.
    Results,
    Probe(u32),
}

impl ResultPacer {
    pub(super) fn new(now: Instant) -> Self {
        Self { pacer: Pacer::new(0, now), requests: VecDeque::new(), probes: 0 }
    }

    /// Returns a probe, or what [`ResultQueue::pop_limited`] may return now.
    pub(super) fn pop<C>(
        &mut self,
        queue: &mut ResultQueue<C>,
        chunk_limit: usize,
        now: Instant,
    ) -> Option<(AttachRequest, Option<C>)> {
        if self.pacer.is_probe_due(queue.has_parts(), now) {
            self.probes = self.probes.wrapping_add(1);
            self.pacer.probe_sent(self.probes, now);
            self.requests.push_back(Request::Probe(self.probes));
            return Some((AttachRequest { slot: 0, frame: Some(Frame::AckRequest(AckRequest {})) }, None));
        }
        let (request, call) = queue.pop_limited(chunk_limit.min(self.pacer.chunk_limit(now)))?;
        match &request.frame {
            Some(Frame::Chunk(chunk)) => self.pacer.part_sent(chunk.data.len(), now),
            Some(Frame::Result(result)) if (result.payload.len() as u64) < result.payload_bytes => {
                self.pacer.part_sent(result.payload.len(), now);
            }
            Some(Frame::AckRequest(_)) => self.requests.push_back(Request::Results),
            _ => {}
        }
        Some((request, call))
    }

    /// Records that a large call is arriving, behind which an `Ack` may wait.
    pub(super) fn call_chunk_received(&mut self) {
        self.pacer.part_received();
    }

    /// Handles an `Ack`. Returns true if it responds to a probe.
    pub(super) fn acknowledge(&mut self, ack: &Ack, now: Instant) -> bool {
        let Some(Request::Probe(number)) = self.requests.pop_front() else { return false };
        self.pacer.acknowledge(number, Some(Duration::from_millis(ack.clock_millis)), now);
        true
    }
}

#[cfg(test)]
mod tests {
    use rollcall_proto::device;
    use rollcall_session::limits::CHUNK_BYTES;

    use super::*;

    struct Sender {
        pacer: ResultPacer,
        queue: ResultQueue<()>,
        now: Instant,
    }

    impl Sender {
        fn new() -> Self {
            let now = Instant::now();
            let mut queue = ResultQueue::default();
            queue.set_window(u32::MAX);
            Self { pacer: ResultPacer::new(now), queue, now }
        }

        /// Queues a result, and returns the payload bytes that can be sent now.
        fn reply(&mut self, tag: u64, bytes: usize) -> usize {
            let (payload, payload_bytes) = (vec![0; bytes].into(), bytes as u64);
            let result = device::Result { tag, payload, payload_bytes, ..Default::default() };
            self.queue.push_result(1, None, Box::new(result));
            self.send()
        }

        fn send(&mut self) -> usize {
            let requests = std::iter::from_fn(|| self.pacer.pop(&mut self.queue, CHUNK_BYTES, self.now));
            let sizes = requests.map(|(request, _)| match request.frame {
                Some(Frame::Result(result)) => result.payload.len(),
                Some(Frame::Chunk(chunk)) => chunk.data.len(),
                _ => 0,
            });
            sizes.sum()
        }
    }

    #[test]
    fn only_large_results_wait_for_acknowledgements() {
        let mut sender = Sender::new();
        assert!(sender.reply(1, 1 << 20) < 40 << 10);
        assert_eq!(sender.reply(2, 10), 10);
        while sender.pacer.acknowledge(&Ack::default(), sender.now) {}
        assert!(sender.send() > 0);
    }

    #[test]
    fn clock_of_the_node_shows_which_direction_is_slow() {
        for (millis_per_probe, is_fast) in [(0, true), (2_000, false)] {
            let mut sender = Sender::new();
            sender.reply(1, 1 << 20);
            sender.pacer.call_chunk_received();
            sender.now += Duration::from_secs(9);
            for probe in 0.. {
                if !sender.pacer.acknowledge(&Ack { clock_millis: probe * millis_per_probe }, sender.now) {
                    break;
                }
            }
            assert_eq!(sender.send() > 256 << 10, is_fast);
        }
    }

    #[test]
    fn acknowledgements_of_results_are_not_taken_for_those_of_probes() {
        let mut sender = Sender::new();
        sender.queue.request_ack();
        sender.send();
        sender.reply(1, 1 << 20);
        assert_eq!([(); 2].map(|()| sender.pacer.acknowledge(&Ack::default(), sender.now)), [false, true]);
    }
}
