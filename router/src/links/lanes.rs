//! The send queues of a link's two connections, its *lanes*.
//!
//! No frame can overtake the bytes that TCP has accepted, and they take a long time if the path slows down.
//! Large payloads therefore have their own connection. Frames on different lanes arrive in any order, so all
//! frames of one payload use the same lane.

use std::{
    task::{Context, Poll, Waker},
    time::Duration,
};

use prost::Message;
use rollcall_session::{Flow, PacerProfile, Payload};
use tokio::time::Instant;

use super::{
    frames::FirstPart,
    outbox::{LinkEnd, Outbox},
    pacing::Pacing,
};
use crate::limits;

/// One of the connections of a link.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lane {
    /// Carries heartbeats, credit and small payloads.
    Main,
    /// Carries the payloads that exceed [`limits::CHUNK_BYTES`].
    Bulk,
}

impl Lane {
    /// Returns the lane for a payload of `bytes`.
    pub(super) fn for_payload(bytes: u64) -> Self {
        if bytes > limits::CHUNK_BYTES as u64 { Self::Bulk } else { Self::Main }
    }
}

/// The outboxes of one end of a link session.
///
/// The owner wakes the main lane's writer, so that the hot path can do that without a lock. The bulk lane's
/// writer is woken here.
pub(super) struct Outboxes {
    pub(super) main: Outbox,
    bulk: Outbox,
    /// When the bulk lane's latest packet was sent.
    bulk_sent_at: Instant,
    bulk_writer: Writer,
}

/// The task that waits for the next packet. It is also woken when the link session ends.
#[derive(Default)]
struct Writer(Option<Waker>);

impl Writer {
    fn wake(&mut self) {
        self.0.take().into_iter().for_each(Waker::wake);
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.wake();
    }
}

impl Outboxes {
    pub(super) fn new() -> Self {
        let now = Instant::now();
        Self {
            main: Outbox::new(&PacerProfile::NODE, now),
            bulk: Outbox::new(&PacerProfile::NODE_BULK, now),
            bulk_sent_at: now,
            bulk_writer: Writer::default(),
        }
    }

    /// Runs `change` on the outbox of `lane`.
    fn change(&mut self, lane: Lane, change: impl FnOnce(&mut Outbox)) {
        let outbox = match lane {
            Lane::Main => &mut self.main,
            Lane::Bulk => &mut self.bulk,
        };
        change(outbox);
        if lane == Lane::Bulk && !outbox.is_idle() {
            self.bulk_writer.wake();
        }
    }

    /// Returns the number of queued frames and long payloads.
    pub(super) fn queued(&self) -> usize {
        self.main.queued() + self.bulk.queued()
    }

    /// Returns `true` if a call or a result is queued, or a part of a large one is still in transit.
    pub(super) fn is_delivering(&self) -> bool {
        [&self.main, &self.bulk]
            .iter()
            .any(|outbox| outbox.queued_bytes() > 0 || outbox.pacing.has_data_in_transit())
    }

    /// Returns `true` if a call with a payload of `payload_bytes` would exceed the queue limits.
    pub(super) fn is_full(&self, payload_bytes: u64) -> bool {
        let queued_bytes = self.main.queued_bytes() + self.bulk.queued_bytes();
        self.queued() >= limits::LINK_QUEUE_FRAMES || queued_bytes + payload_bytes > limits::LINK_QUEUE_BYTES
    }

    /// Queues a frame on the lane for its payload. See [`Outbox::push`].
    pub(super) fn push(
        &mut self,
        call_id: u64,
        deadline: Option<Instant>,
        flow: Flow,
        payload: Payload,
        write: impl FnOnce(FirstPart<'_>, &mut Vec<u8>),
    ) {
        let lane = Lane::for_payload(payload.len());
        self.change(lane, |outbox| outbox.push(call_id, deadline, flow, payload, write));
    }

    /// Queues a control frame, which is sent ahead of the other frames that wait for `lane`.
    pub(super) fn push_control(&mut self, lane: Lane, frame: &impl Message) {
        self.change(lane, |outbox| outbox.push_control(frame));
    }

    /// Adds credit granted by the receiver for the payload of `call_id`.
    pub(super) fn add_credit(&mut self, call_id: u64, bytes: u64) {
        for lane in [Lane::Main, Lane::Bulk] {
            self.change(lane, |outbox| outbox.add_credit(call_id, bytes));
        }
    }

    /// Discards the chunks of the payload of `call_id` that wait for `lane`.
    pub(super) fn drop_payload(&mut self, lane: Lane, call_id: u64) {
        self.change(lane, |outbox| outbox.drop_payload(call_id));
    }

    /// Passes a chunk, probe or acknowledgement that has arrived on `lane` to that lane's pacing.
    pub(super) fn pace(&mut self, lane: Lane, received: impl FnOnce(&mut Pacing)) {
        self.change(lane, |outbox| received(&mut outbox.pacing));
    }

    /// Returns the sum of [`Pacing::take_transferred`] for both lanes.
    pub(super) fn take_transferred(&mut self) -> u64 {
        self.main.pacing.take_transferred() + self.bulk.pacing.take_transferred()
    }

    /// Makes the bulk lane send a packet, even an empty one, if it has sent none for `interval`.
    pub(super) fn keep_bulk_lane_alive(&mut self, interval: Duration, now: Instant) {
        if now >= self.bulk_sent_at + interval {
            self.change(Lane::Bulk, Outbox::require_packet);
        }
    }

    /// Polls for the bulk lane's next packet. See [`Outbox::take_packet`].
    pub(super) fn poll_bulk_packet(
        &mut self,
        made_at_ms: u64,
        end: &mut impl LinkEnd,
        now: Instant,
        cx: &Context<'_>,
    ) -> Poll<Payload> {
        if let Some(packet) = self.bulk.take_packet(made_at_ms, end, now) {
            self.bulk_sent_at = now;
            return Poll::Ready(packet);
        }
        self.bulk_writer.0 = Some(cx.waker().clone());
        Poll::Pending
    }
}
