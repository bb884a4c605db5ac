//! An agent's send queue for one connection. It uses a `FrameScheduler` to send small frames first
//! and large results in chunks.

use std::{collections::VecDeque, convert::Infallible};

use hashbrown::{HashMap, HashSet};

use crate::{
    Flow, FrameScheduler, Next,
    limits::{CHUNK_BYTES, FIRST_PART_BYTES},
    messages::{self, AckRequest, AttachRequest, Cancelled, Chunk, attach_request::Frame},
};

/// The slot and tag of a chunked result.
type Key = (u32, u64);

/// The frames that an agent has queued for one connection. `C` identifies a call, and [`Self::pop`]
/// returns it with the last frame of that call's result.
#[derive(Debug)]
pub struct ResultQueue<C> {
    frames: FrameScheduler<Infallible, (AttachRequest, Option<C>), Key>,
    /// The call of each chunked result.
    calls: HashMap<Key, C>,
    /// Large results of calls from earlier connections. They all use tag 0, so only one can be sent
    /// at a time.
    replays: VecDeque<(u32, Box<messages::Result>)>,
    /// The slot of the replay that is being sent.
    replaying: Option<u32>,
    /// The chunked results that a pending `AckRequest` is waiting for, other than `replays`.
    before_ack_request: Option<HashSet<Key>>,
}

impl<C> Default for ResultQueue<C> {
    fn default() -> Self {
        let mut frames = FrameScheduler::new(CHUNK_BYTES);
        frames.set_flow(Flow::OnCredit);
        Self {
            frames,
            calls: HashMap::new(),
            replays: VecDeque::new(),
            replaying: None,
            before_ack_request: None,
        }
    }
}

impl<C> ResultQueue<C> {
    /// Sets the chunk size from the node's `Welcome`, before any result is sent.
    pub fn set_chunk_bytes(&mut self, bytes: usize) {
        self.frames.set_chunk_bytes(bytes);
    }

    /// Applies a `Window` frame from the node.
    pub fn set_window(&mut self, bytes: u32) {
        self.frames.set_window(bytes);
    }

    pub fn queued_small(&self) -> usize {
        self.frames.queued_small()
    }

    /// Returns true if nothing is ready to send. Results may still be waiting for credit.
    pub fn is_idle(&self) -> bool {
        self.frames.is_idle()
    }

    /// Returns true if a part of a large result is ready to send.
    pub fn has_parts(&self) -> bool {
        self.frames.has_parts()
    }

    /// Queues a small frame.
    pub fn push(&mut self, frame: AttachRequest) {
        self.frames.push_small((frame, None));
    }

    /// Queues a result. A large one is sent as a first part with the total length, followed by
    /// chunks.
    pub fn push_result(&mut self, slot: u32, call: Option<C>, result: Box<messages::Result>) {
        if result.payload.len() <= self.frames.chunk_bytes() {
            return self.frames.push_small((frame(slot, Frame::Result(result)), call));
        }
        if result.tag == 0 {
            self.replays.push_back((slot, result));
            return self.next_replay();
        }
        if let Some(call) = call {
            self.calls.insert((slot, result.tag), call);
        }
        self.push_long(slot, result);
    }

    /// Queues an `AckRequest` behind all results that are queued now. The previous request must have
    /// been sent.
    pub fn request_ack(&mut self) {
        self.before_ack_request = Some(self.frames.payloads().collect());
        self.release_ack_request();
    }

    fn release_ack_request(&mut self) {
        if self.before_ack_request.take_if(|keys| keys.is_empty() && self.replaying.is_none()).is_some() {
            self.push(frame(0, Frame::AckRequest(AckRequest {})));
        }
    }

    /// Applies a `Credit` frame from the node.
    pub fn add_credit(&mut self, slot: u32, tag: u64, bytes: u64) {
        self.frames.add_credit((slot, tag), bytes);
    }

    /// Replaces the unsent part of a large result, if there is one, with `Cancelled`.
    pub fn cancel(&mut self, slot: u32, tag: u64) {
        if self.frames.drop_payload((slot, tag)) > 0 {
            let cancelled = Frame::Cancelled(Cancelled { tag, executed: true, ..Default::default() });
            self.frames.push_small((frame(slot, cancelled), self.calls.remove(&(slot, tag))));
            self.transfer_ended((slot, tag));
        }
    }

    fn transfer_ended(&mut self, key: Key) {
        if let Some(keys) = &mut self.before_ack_request {
            keys.remove(&key);
            self.release_ack_request();
        }
    }

    /// Discards the large results of a slot whose session has ended, because its tags will be
    /// reused.
    pub fn discard(&mut self, slot: u32) {
        self.frames.retain_calls(|_| true, |(of, _)| *of != slot);
        self.calls.retain(|(of, _), _| *of != slot);
        self.replays.retain(|(of, _)| *of != slot);
        self.replaying.take_if(|of| *of == slot);
        self.next_replay();
        if let Some(keys) = &mut self.before_ack_request {
            keys.retain(|(of, _)| *of != slot);
            self.release_ack_request();
        }
    }

    /// Removes and returns the next frame, along with the call whose result it completes, if any.
    pub fn pop(&mut self) -> Option<(AttachRequest, Option<C>)> {
        self.pop_limited(usize::MAX)
    }

    /// Like [`Self::pop`], but a chunk has at most `chunk_limit` bytes. If that is 0, large results
    /// wait.
    pub fn pop_limited(&mut self, chunk_limit: usize) -> Option<(AttachRequest, Option<C>)> {
        match self.frames.pop_limited(chunk_limit)? {
            Next::Control(never) => match never {},
            Next::Small(next) => Some(next),
            Next::Chunk { key: (slot, tag), data, last } => {
                let call = if last { self.calls.remove(&(slot, tag)) } else { None };
                if last && tag == 0 {
                    self.replaying = None;
                    self.next_replay();
                }
                if last {
                    self.transfer_ended((slot, tag));
                }
                Some((frame(slot, Frame::Chunk(Chunk { tag, data, last })), call))
            }
        }
    }

    fn next_replay(&mut self) {
        if self.replaying.is_none()
            && let Some((slot, result)) = self.replays.pop_front()
        {
            self.replaying = Some(slot);
            self.push_long(slot, result);
        }
    }

    fn push_long(&mut self, slot: u32, mut result: Box<messages::Result>) {
        let rest = result.payload.split_off(self.frames.chunk_bytes().min(FIRST_PART_BYTES));
        let tag = result.tag;
        let first = (frame(slot, Frame::Result(result)), None);
        match tag {
            // A replayed result (tag 0) must not use the window of bytes that need no credit. The
            // node reserves memory for that window only while this connection has calls in flight.
            0 => self.frames.push_large_outside_window((slot, tag), first, rest.into()),
            _ => self.frames.push_large((slot, tag), first, rest.into()),
        }
    }
}

fn frame(slot: u32, frame: Frame) -> AttachRequest {
    AttachRequest { slot, frame: Some(frame) }
}

#[cfg(test)]
mod tests;
