//! Paces one direction of a link with a [`Pacer`], and acknowledges the probes of the other. Free of I/O.
//!
//! Without pacing, a large payload fills the buffers of a slow path, and small frames wait behind it for
//! seconds. Packets also follow the measured rate, because the receiver sees no progress until an HTTP/2
//! frame is complete, and would close a link that is still working.

use std::time::Duration;

use rollcall_proto::peer::{LinkAck, call_frame::Kind};
use rollcall_session::{Pacer, PacerProfile, limits::FIRST_PART_BYTES};
use tokio::time::Instant;

use crate::limits;

/// The pacing state of one end of a link session.
pub(super) struct Pacing {
    pacer: Pacer<Instant>,
    /// A recent value of [`Pacer::batch_limit`]. Heartbeats refresh it on an idle link.
    batch_bytes: usize,
    probes: u32,
    /// See [`Self::take_transferred`].
    transferred: u64,
    /// The response to the peer's latest probe, until it is sent. It also stands for earlier probes.
    ack: Option<LinkAck>,
    /// The origin of the clock in acknowledgements.
    created: Instant,
}

impl Pacing {
    /// Creates the state for a link of unknown speed.
    pub(super) fn new(profile: &'static PacerProfile, now: Instant) -> Self {
        let pacer = Pacer::with_profile(profile, now);
        Self {
            batch_bytes: pacer.batch_limit(now),
            pacer,
            probes: 0,
            transferred: 0,
            ack: None,
            created: now,
        }
    }

    /// Returns how much of a payload of `bytes` its first frame may carry.
    pub(super) fn first_part(&self, bytes: u64) -> usize {
        let is_slow = self.batch_bytes < limits::CHUNK_BYTES;
        if is_slow && bytes > self.batch_bytes as u64 { FIRST_PART_BYTES } else { limits::CHUNK_BYTES }
    }

    /// Starts a packet, and returns the size at which it is full.
    pub(super) fn begin_packet(&mut self, now: Instant) -> usize {
        self.batch_bytes = self.pacer.batch_limit(now);
        self.batch_bytes.min(limits::PACKET_BYTES)
    }

    /// Returns the maximum size of the next chunk, or 0 if a probe or its response must come first.
    pub(super) fn chunk_limit(&self, now: Instant) -> usize {
        if self.pacer.is_probe_due(true, now) { 0 } else { self.pacer.chunk_limit(now) }
    }

    pub(super) fn chunk_sent(&mut self, bytes: usize, now: Instant) {
        self.pacer.part_sent(bytes, now);
    }

    /// Ends a packet that has `other_bytes` beside its chunks. Returns the probe to append, if one is due.
    pub(super) fn end_packet(&mut self, other_bytes: usize, has_parts: bool, now: Instant) -> Option<Kind> {
        if other_bytes >= limits::LINK_MEASURED_BYTES {
            self.pacer.batch_sent(other_bytes, now);
        }
        self.pacer.is_probe_due(has_parts, now).then(|| {
            self.probes = self.probes.wrapping_add(1);
            self.pacer.probe_sent(self.probes, now);
            Kind::Probe(self.probes)
        })
    }

    /// Returns `true` if the peer has yet to acknowledge a chunk or a large batch.
    pub(super) fn has_data_in_transit(&self) -> bool {
        self.pacer.in_transit() > 0
    }

    pub(super) fn has_ack(&self) -> bool {
        self.ack.is_some()
    }

    pub(super) fn take_ack(&mut self) -> Option<Kind> {
        self.ack.take().map(Kind::Ack)
    }

    pub(super) fn chunk_received(&mut self, bytes: usize) {
        self.transferred += bytes as u64;
        self.pacer.part_received();
    }

    pub(super) fn probe_received(&mut self, number: u32, now: Instant) {
        let clock = now.saturating_duration_since(self.created).as_micros();
        self.ack = Some(LinkAck { number, clock_us: u64::try_from(clock).unwrap_or(u64::MAX) });
    }

    pub(super) fn ack_received(&mut self, ack: LinkAck, now: Instant) {
        let delivered = self.pacer.delivered();
        self.pacer.acknowledge(ack.number, Some(Duration::from_micros(ack.clock_us)), now);
        self.transferred += self.pacer.delivered() - delivered;
        self.batch_bytes = self.pacer.batch_limit(now);
    }

    /// Returns the bytes that have been acknowledged or have arrived in chunks since the previous call.
    pub(super) fn take_transferred(&mut self) -> u64 {
        std::mem::take(&mut self.transferred)
    }
}
