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
    /// Carries heartbeats, credit and small payloads, or everything if the peer is older than 0.3.0.
    Main,
    /// Carries the payloads that exceed [`limits::CHUNK_BYTES`].
    Bulk,
}

/// The outboxes of one end of a link session.
///
/// The owner wakes the main lane's writer, so that the hot path can do that without a lock. The bulk lane's
/// writer is woken here.
pub(super) struct Outboxes {
    pub(super) main: Outbox,
    bulk: Option<Box<BulkLane>>,
    bulk_writer: Writer,
}

struct BulkLane {
    outbox: Outbox,
    /// When the latest packet was sent.
    sent_at: Instant,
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
    /// Creates the outboxes of a link that has only a main lane.
    pub(super) fn new() -> Self {
        Self { main: Outbox::new(), bulk: None, bulk_writer: Writer::default() }
    }

    /// Starts to pace the main lane.
    pub(super) fn enable_pacing(&mut self, now: Instant) {
        self.main.pacing.enable(&PacerProfile::NODE, now);
    }

    pub(super) fn add_bulk_lane(&mut self, now: Instant) {
        let mut outbox = Outbox::new();
        outbox.pacing.enable(&PacerProfile::NODE_BULK, now);
        self.bulk = Some(Box::new(BulkLane { outbox, sent_at: now }));
    }

    /// Makes the bulk lane's writer poll again, so that it notices if the link has no such lane.
    pub(super) fn wake_bulk_writer(&mut self) {
        self.bulk_writer.wake();
    }

    /// Returns the lane for a payload of `bytes`.
    pub(super) fn lane_for(&self, bytes: u64) -> Lane {
        if bytes > limits::CHUNK_BYTES as u64 && self.bulk.is_some() { Lane::Bulk } else { Lane::Main }
    }

    /// Runs `change` on the outbox of `lane`, unless the link has no such lane.
    fn change(&mut self, lane: Lane, change: impl FnOnce(&mut Outbox)) {
        let Some(outbox) = self.get(lane) else { return };
        change(outbox);
        if lane == Lane::Bulk && !outbox.is_idle() {
            self.bulk_writer.wake();
        }
    }

    fn get(&mut self, lane: Lane) -> Option<&mut Outbox> {
        match lane {
            Lane::Main => Some(&mut self.main),
            Lane::Bulk => self.bulk.as_mut().map(|bulk| &mut bulk.outbox),
        }
    }

    /// Returns the number of queued frames and long payloads.
    pub(super) fn queued(&self) -> usize {
        self.main.queued() + self.bulk.as_ref().map_or(0, |bulk| bulk.outbox.queued())
    }

    /// Returns `true` if a call or a result is queued, or a part of a large one is still in transit.
    pub(super) fn is_delivering(&self) -> bool {
        let mut outboxes = [&self.main].into_iter().chain(self.bulk.as_ref().map(|bulk| &bulk.outbox));
        outboxes.any(|outbox| outbox.queued_bytes() > 0 || outbox.pacing.has_data_in_transit())
    }

    /// Returns `true` if a call with a payload of `payload_bytes` would exceed the queue limits.
    pub(super) fn is_full(&self, payload_bytes: u64) -> bool {
        let queued_bytes =
            self.main.queued_bytes() + self.bulk.as_ref().map_or(0, |bulk| bulk.outbox.queued_bytes());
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
        let lane = self.lane_for(payload.len());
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
        self.main.pacing.take_transferred()
            + self.bulk.as_mut().map_or(0, |bulk| bulk.outbox.pacing.take_transferred())
    }

    /// Makes the bulk lane send a packet, even an empty one, if it has sent none for `interval`.
    pub(super) fn keep_bulk_lane_alive(&mut self, interval: Duration, now: Instant) {
        if self.bulk.as_ref().is_some_and(|bulk| now >= bulk.sent_at + interval) {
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
        if let Some(bulk) = &mut self.bulk
            && let Some(packet) = bulk.outbox.take_packet(made_at_ms, end, now)
        {
            bulk.sent_at = now;
            return Poll::Ready(packet);
        }
        self.bulk_writer.0 = Some(cx.waker().clone());
        Poll::Pending
    }
}
