//! Decodes the holder's packets on an outbound link and completes the pending calls.

use std::sync::atomic::Ordering;

use bytes::Bytes;
use prost::Message;
use rollcall_proto::peer::{ReplyFrame, reply_frame};
use tokio::time::Instant;

use super::{OutboundLink, wake};
use crate::model::outcome::Failure;
use crate::{
    links::{
        frames::{self, RawFrame, field, reply},
        lanes::Lane,
        outbound_state::FrameStatus,
        pending::SettledResults,
    },
    model::delivery::DeviceReply,
};

/// Per-packet counts for metrics.
#[derive(Debug, Default)]
pub(crate) struct FrameCounts {
    /// Frames for calls that are no longer pending.
    pub(crate) late: u64,
    /// Frames that report the device picked for a call.
    pub(crate) picked: u64,
}

impl OutboundLink {
    /// Records that data has arrived from the holder, even if only a part of a packet.
    pub(crate) fn note_progress(&self, lane: Lane, now: Instant) {
        self.note_traffic(lane, false, now);
    }

    fn note_traffic(&self, lane: Lane, is_keepalive: bool, now: Instant) {
        let mut state = self.state.lock();
        if !is_keepalive {
            state.last_received = now;
        }
        state.lanes_received[lane as usize] = now;
    }

    /// Processes a packet received at `now`. The lock is taken per frame, so other tasks can send
    /// calls in between.
    ///
    /// # Errors
    /// Returns a description of the protocol violation. The link must then be closed.
    pub(crate) fn received(
        &self,
        lane: Lane,
        packet: &Bytes,
        now: Instant,
    ) -> Result<FrameCounts, &'static str> {
        let mut received = FrameCounts::default();
        self.note_traffic(lane, packet.is_empty(), now);
        let checked = frames::frames(packet).try_for_each(|frame| {
            match self.reply_frame(lane, packet, frame?, now)? {
                FrameStatus::Expected => {}
                FrameStatus::Late => received.late += 1,
                FrameStatus::Picked => received.picked += 1,
            }
            Ok(())
        });
        let waker = {
            let mut state = self.state.lock();
            if !state.withheld.is_empty() {
                state.send_credit();
            }
            self.load.store(state.load(), Ordering::Relaxed);
            state.waker_if_due()
        };
        wake(waker);
        self.picked.fetch_add(received.picked, Ordering::Relaxed);
        checked.map(|()| received)
    }

    fn reply_frame(
        &self,
        lane: Lane,
        packet: &Bytes,
        frame: &[u8],
        now: Instant,
    ) -> Result<FrameStatus, &'static str> {
        let RawFrame { call_id, kind, contents, group_calls } = RawFrame::read(frame)?;
        match kind {
            field::REPLY => self.reply(call_id, reply::read(packet, contents)?, group_calls, now),
            field::CHUNK => {
                let (chunk, mut answers) = (frames::read_chunk(packet, contents)?, SettledResults::default());
                let status = {
                    let mut state = self.state.lock();
                    state.outboxes.pace(lane, |pacing| pacing.chunk_received(chunk.0.len()));
                    state.continue_reply(call_id, chunk, &mut answers)
                };
                answers.send();
                status
            }
            _ => self.rare_frame(lane, frames::decode(frame)?, now),
        }
    }

    /// Handles a reply frame, which holds either the whole payload or its first part.
    fn reply(
        &self,
        call_id: u64,
        (reply, payload_bytes): (DeviceReply, u64),
        group_calls: Option<u64>,
        now: Instant,
    ) -> Result<FrameStatus, &'static str> {
        if payload_bytes > reply.payload.len() {
            let mut state = self.state.lock();
            let pending = state.pending.get(call_id);
            if let (Some(hint), Some(calls)) = (pending.and_then(|it| it.sent.hint.as_ref()), group_calls) {
                hint.apply_report(calls, now);
            }
            return state.begin_reply(call_id, reply, payload_bytes);
        }
        let Some(pending) = self.state.lock().remove(call_id) else { return Ok(FrameStatus::Late) };
        pending.answer(Ok(reply), group_calls, now);
        Ok(FrameStatus::Expected)
    }

    fn rare_frame(&self, lane: Lane, frame: ReplyFrame, now: Instant) -> Result<FrameStatus, &'static str> {
        let ReplyFrame { call_id, group_calls, kind, delivered_calls, refusal } = frame;
        let mut state = self.state.lock();
        match kind {
            Some(reply_frame::Kind::Failure(failure)) => {
                let Some(pending) = state.remove(call_id) else { return Ok(FrameStatus::Late) };
                drop(state);
                pending.answer(Err(Failure::from_peer(*failure, refusal)), group_calls, now);
            }
            Some(reply_frame::Kind::Beat(beat)) => {
                self.pressure.store(beat.pressure_percent.min(100), Ordering::Relaxed);
                match beat.number {
                    super::MARK => drop(state.marks.pop_front()),
                    number => state.heartbeats.acknowledge(number, now),
                }
                let lead = u64::try_from(state.heartbeats.cancel_lead().as_millis()).unwrap_or(0);
                self.cancel_lead_ms.store(lead, Ordering::Relaxed);
                for call_id in delivered_calls {
                    if let Some(pending) = state.pending.get_mut(call_id) {
                        pending.delivered = true;
                    }
                }
            }
            Some(reply_frame::Kind::CreditBytes(bytes)) => state.outboxes.add_credit(call_id, bytes),
            Some(reply_frame::Kind::Probe(number)) => {
                state.outboxes.pace(lane, |pacing| pacing.probe_received(number, now))
            }
            Some(reply_frame::Kind::Ack(ack)) => {
                state.outboxes.pace(lane, |pacing| pacing.ack_received(ack, now))
            }
            Some(reply_frame::Kind::Picked(picked)) => return Ok(state.picked(call_id, picked)),
            // The frame has a valid but non-canonical encoding, with repeated fields. Re-encode it
            // so that the fast path can parse it.
            Some(kind @ (reply_frame::Kind::Reply(_) | reply_frame::Kind::Chunk(_))) => {
                drop(state);
                let frame = ReplyFrame { call_id, group_calls, kind: Some(kind), ..Default::default() };
                let usual: Bytes = frame.encode_to_vec().into();
                return self.reply_frame(lane, &usual, &usual, now);
            }
            None => return Err("unknown frame type"),
        }
        Ok(FrameStatus::Expected)
    }
}
