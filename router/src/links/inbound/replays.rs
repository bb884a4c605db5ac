//! Reassembles replays, which are late results that a peer sends to this node as the call's origin.

use hashbrown::HashMap;
use rollcall_proto::peer::{LinkChunk, ReplayedAnswer, replayed_answer};
use rollcall_session::{Assembled, Assembly, Payload};

use super::{InboundLink, ReceivedMessage};
use crate::{
    limits,
    links::{lanes::Lane, wire},
};

/// Replays whose chunks are still arriving.
///
/// Together they may have the size of [`limits::ARRIVING_REPLAYS`] of the largest payloads. Further ones
/// are dropped, and their callers get the outcome `UNKNOWN` when the resume window ends.
#[derive(Default)]
pub(super) struct Replays {
    /// Each replay, with its payload so far and the payload's final length.
    arriving: HashMap<u64, (ReplayedAnswer, Assembly, u64)>,
    bytes: u64,
}

impl Replays {
    pub(super) fn clear(&mut self) {
        *self = Self::default();
    }

    fn remove(&mut self, number: u64) -> Option<(ReplayedAnswer, Assembly)> {
        let (replay, assembly, bytes) = self.arriving.remove(&number)?;
        self.bytes -= bytes;
        Some((replay, assembly))
    }
}

impl InboundLink {
    pub(super) fn replay(&self, number: u64, mut replay: ReplayedAnswer) -> Option<ReceivedMessage> {
        let (mut first, mut expected) = (bytes::Bytes::new(), 0);
        if let Some(replayed_answer::Answer::Reply(reply)) = &mut replay.answer {
            first = std::mem::take(&mut reply.payload);
            expected = reply.payload_bytes;
        }
        if expected <= first.len() as u64 {
            return whole(replay, first.into());
        }
        let replays = &mut self.state.lock().replays;
        replays.remove(number);
        if expected <= self.max_payload_bytes
            && replays.bytes + expected <= self.max_payload_bytes * limits::ARRIVING_REPLAYS as u64
            && replays.arriving.len() < limits::LINK_QUEUE_FRAMES
        {
            replays.bytes += expected;
            replays.arriving.insert(number, (replay, Assembly::new(first, expected), expected));
        }
        None
    }

    pub(super) fn replay_chunk(
        &self,
        lane: Lane,
        number: u64,
        chunk: LinkChunk,
    ) -> Result<Option<ReceivedMessage>, &'static str> {
        let mut state = self.state.lock();
        state.outboxes.pace(lane, |pacing| pacing.chunk_received(chunk.data.len()));
        // Ignore chunks of a replay that was dropped.
        let Some((_, assembly, _)) = state.replays.arriving.get_mut(&number) else { return Ok(None) };
        match assembly.push(chunk.data, chunk.last) {
            Assembled::Partly => Ok(None),
            Assembled::Mismatch => Err("a replay's chunks do not add up to its payload_bytes"),
            Assembled::Whole => {
                let Some((replay, assembly)) = state.replays.remove(number) else { return Ok(None) };
                Ok(whole(replay, assembly.into_payload()))
            }
        }
    }
}

fn whole(replay: ReplayedAnswer, payload: Payload) -> Option<ReceivedMessage> {
    wire::replay_of(replay, payload).map(|replayed| ReceivedMessage::Replay(Box::new(replayed)))
}
