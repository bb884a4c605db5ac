//! The holder's read loop for one lane of a link. Frames are processed in order, and each call is handed to
//! its device before the next frame is parsed.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use rollcall_proto::peer::{CallFrame, call_frame::Kind};
use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::ids::NodeId,
};
use tokio::time::Instant;

use super::{
    dialer::CUT_OFF,
    frames::{self, RawFrame, call::ForwardedCall, field},
    inbound::{InboundLink, PartialCall, ReceivedMessage},
    lanes::Lane,
    link_delay::LinkDelay,
    packets::IncomingPackets,
    pairing::LinkKey,
    peer_call::{ArrivedFrame, PeerCall},
    service::LinkServer,
    wire,
};
use crate::limits;

pub(super) struct LinkReader<R> {
    pub(super) server: LinkServer<R>,
    pub(super) link: Arc<InboundLink>,
    pub(super) origin: NodeId,
    /// The node that dialled this one: the origin or its relay.
    pub(super) source: NodeId,
    pub(super) lane: Lane,
    pub(super) key: LinkKey,
}

impl<R: Registrar> LinkReader<R> {
    /// Reads packets until the link ends, never waiting for a device. Then waits for the length of
    /// the resume window and cancels the calls that are still running.
    pub(super) async fn run(self, mut packets: IncomingPackets) {
        let mut link_delay = LinkDelay::new(Instant::now());
        let mut next_report = Instant::now();
        let mut received_at = Instant::now();
        let broken = loop {
            let packet = tokio::select! {
                // Polling packets first cannot starve `over`, because packets soon stop on a closed
                // link.
                biased;
                packet = tokio::time::timeout(limits::LINK_DEAD, packets.next()) => packet,
                () = self.link.over.notified() => break "transport closed",
            };
            match packet {
                Ok(Ok(_)) if faults::is_on(Failpoint::LinksCut) => break CUT_OFF,
                Ok(Ok(packet)) => {
                    let now = Instant::now();
                    if let Some(packet) = packet
                        && let Err(broken) = self.packet(&packet, &mut link_delay, now)
                    {
                        break broken;
                    }
                    received_at = now;
                    if now >= next_report {
                        let table = &self.server.sessions.table;
                        next_report = self.link.report_progress(self.lane, wire::beat(&table.context), now);
                        self.report_transfer(now);
                    }
                }
                Ok(Err(ended)) => break ended,
                Err(_elapsed) if self.may_wait(received_at, Instant::now()) => {}
                Err(_elapsed) => break "heartbeat timeout",
            }
        };
        tracing::debug!(reason = broken, lane = ?self.lane, "inbound link closed");
        let Self { server, link, key, .. } = self;
        server.pairing.forget(key);
        link.close();
        let window = server.sessions.table.context.config.resume_window;
        drop(server);
        tokio::time::sleep(window).await;
        link.abandon();
    }

    fn report_transfer(&self, now: Instant) {
        let bytes = self.link.take_transferred(now);
        self.server.sessions.table.registry.record_transfer(bytes);
        if bytes > 0
            && let Some(peer) = self.server.peers.get(self.source)
        {
            peer.direct_links().iter().for_each(|link| link.note_transfer(now));
        }
    }

    /// Returns `true` if the lane stays open although it has been silent since `since`. The main lane detects
    /// a failed origin, unless a transfer is delaying it.
    fn may_wait(&self, since: Instant, now: Instant) -> bool {
        now < since + limits::LANE_DEAD && (self.lane == Lane::Bulk || self.link.is_transferring(now))
    }

    fn packet(&self, packet: &Bytes, link_delay: &mut LinkDelay, now: Instant) -> Result<(), &'static str> {
        let since = link_delay.due(frames::made_at_ms(packet)?, now);
        frames::frames(packet).try_for_each(|frame| self.frame(packet, frame?, since, now))
    }

    /// Handles one frame. `since` is its arrival time, corrected for link delay.
    fn frame(&self, packet: &Bytes, frame: &[u8], since: Instant, now: Instant) -> Result<(), &'static str> {
        let RawFrame { call_id, kind, contents, .. } = RawFrame::read(frame)?;
        match kind {
            field::CALL => {
                let (call, frame) =
                    (ForwardedCall::read(contents)?, ArrivedFrame { packet, contents, since });
                if let Some(payload) = self.link.begin(call_id, &call, frame)? {
                    let call = PeerCall { call_id, call: &call, frame, payload, load: None };
                    call.start(&self.server.sessions, &self.link, now);
                }
                Ok(())
            }
            field::CHUNK => {
                let whole = self.link.chunk(self.lane, call_id, frames::read_chunk(packet, contents)?)?;
                let Some(PartialCall { contents, assembly, charge, since }) = whole.map(|whole| *whole)
                else {
                    return Ok(());
                };
                let frame = ArrivedFrame { packet: &contents, contents: &contents, since };
                let (call, payload) =
                    (ForwardedCall::read(&contents)?, assembly.into_payload().holding(charge));
                let call = PeerCall { call_id, call: &call, frame, payload, load: None };
                call.start(&self.server.sessions, &self.link, now);
                Ok(())
            }
            _ => self.rare_frame(frames::decode(frame)?, since, now),
        }
    }

    fn rare_frame(&self, frame: CallFrame, since: Instant, now: Instant) -> Result<(), &'static str> {
        if matches!(frame.kind, Some(Kind::Call(_) | Kind::Chunk(_))) {
            // The frame has a valid but non-canonical encoding, with repeated fields. Re-encode it
            // so that the fast path can parse it.
            let usual: Bytes = frame.encode_to_vec().into();
            return self.frame(&usual, &usual, since, now);
        }
        let LinkServer { sessions, late_results, peers, .. } = &self.server;
        match self.link.received(self.lane, frame, wire::beat(&sessions.table.context), now)? {
            Some(ReceivedMessage::Replay(replayed)) => {
                let through = peers.get(self.origin).map(|peer| peer.name.clone());
                late_results.arrived(*replayed, &through.unwrap_or_default());
            }
            Some(ReceivedMessage::Doubt(device, epoch)) => {
                tokio::spawn(Arc::clone(&sessions.table).end_if_silent(device, epoch));
            }
            Some(ReceivedMessage::FormerCallsQuery(question)) => {
                tokio::spawn(Arc::clone(late_results).answer(question));
            }
            None => {}
        }
        Ok(())
    }
}
