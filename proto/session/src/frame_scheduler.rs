//! Decides the order in which frames are sent on one connection.
//!
//! Frames belong to one of three classes:
//!
//! 1. Control frames are always sent first.
//! 2. Small frames are sent in order, ahead of chunks. After `SMALL_FRAMES_PER_CHUNK` of them, one
//!    chunk is sent, so that large payloads are not starved.
//! 3. Large payloads are split into chunks and served round-robin. A turn lasts for one full chunk, even
//!    if it is sent in smaller ones, so that payloads of that size finish one after another.
//!
//! Chunks are cut only when the transport requests a frame, so a queued payload costs no more than
//! its bytes. With flow control, a payload that runs out of credit is set aside until it receives
//! more, and blocks nothing else.
//!
//! Waiting for credit costs a round trip. To avoid that, the receiver can grant a *window*: a
//! number of bytes that may be sent without waiting for credit. Each new payload takes a share of
//! the unused window as its initial credit, and returns the share when it has been sent, dropped or
//! granted credit.

use std::{collections::VecDeque, hash::Hash, mem};

use bytes::Bytes;
use hashbrown::HashMap;

use crate::{Payload, limits::SMALL_FRAMES_PER_CHUNK};

/// The send queue of one connection. `C` is a control frame, `S` is a small frame, and `K`
/// identifies a large payload.
#[derive(Debug)]
pub struct FrameScheduler<C, S, K> {
    control: VecDeque<C>,
    small: VecDeque<S>,
    large: VecDeque<Large<S, K>>,
    /// Large payloads that are waiting for credit.
    blocked: HashMap<K, Rest>,
    /// How many bytes may be sent without credit.
    window: u32,
    /// The sum of the payloads' shares of the window.
    window_used: u32,
    small_since_chunk: u8,
    /// The bytes that have been sent in the current turn, which is less than 64 KiB.
    turn_bytes: u16,
    chunk_bytes: u32,
    flow: Flow,
}

/// Whether the chunks of a large payload are subject to flow control.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// Only the transport applies backpressure.
    Free,
    /// Chunks are sent only as far as the receiver has granted credit.
    OnCredit,
}

#[derive(Debug)]
struct Large<S, K> {
    key: K,
    /// The frame that carries the first part, until it is sent.
    first: Option<S>,
    rest: Rest,
    /// How many bytes of `rest` may be sent.
    credit: u64,
}

/// The unsent chunks of a payload.
#[derive(Debug)]
struct Rest {
    payload: Payload,
    /// The part of the window that this payload occupies.
    share: u32,
}

/// The next frame to write.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<C, S, K> {
    Control(C),
    /// A small frame, or the first frame of a large payload.
    Small(S),
    /// A chunk of a large payload.
    Chunk {
        key: K,
        data: Bytes,
        /// True for the payload's last chunk.
        last: bool,
    },
}

impl<C, S, K: Copy + Eq + Hash> FrameScheduler<C, S, K> {
    /// Creates an empty scheduler that cuts chunks of at most `chunk_bytes`, without flow control.
    pub fn new(chunk_bytes: usize) -> Self {
        Self {
            control: VecDeque::new(),
            small: VecDeque::new(),
            large: VecDeque::new(),
            blocked: HashMap::new(),
            window: 0,
            window_used: 0,
            small_since_chunk: 0,
            turn_bytes: 0,
            chunk_bytes: u32::try_from(chunk_bytes.max(1)).unwrap_or(u32::MAX),
            flow: Flow::Free,
        }
    }

    /// Returns the number of queued frames and large payloads, including blocked ones.
    pub fn queued(&self) -> usize {
        self.control.len() + self.small.len() + self.large.len() + self.blocked.len()
    }

    pub fn queued_control(&self) -> usize {
        self.control.len()
    }

    pub fn queued_small(&self) -> usize {
        self.small.len()
    }

    /// Returns the keys of the large payloads, including blocked ones.
    pub fn payloads(&self) -> impl Iterator<Item = K> {
        self.large.iter().map(|large| large.key).chain(self.blocked.keys().copied())
    }

    /// Returns the queued small frame if it is the only frame that is ready to send.
    pub fn only_small(&self) -> Option<&S> {
        self.small
            .front()
            .filter(|_| self.small.len() == 1 && self.control.is_empty() && self.large.is_empty())
    }

    /// Returns true if nothing is ready to send. Payloads may still be waiting for credit.
    pub fn is_idle(&self) -> bool {
        self.control.is_empty() && self.small.is_empty() && self.large.is_empty()
    }

    /// Returns true if a part of a large payload is ready to send.
    pub fn has_parts(&self) -> bool {
        !self.large.is_empty()
    }

    /// Returns the maximum chunk size.
    pub fn chunk_bytes(&self) -> usize {
        self.chunk_bytes as usize
    }

    /// Sets the maximum size of all subsequent chunks.
    pub fn set_chunk_bytes(&mut self, bytes: usize) {
        self.chunk_bytes = u32::try_from(bytes.max(1)).unwrap_or(u32::MAX);
    }

    /// Returns the flow control mode for newly pushed payloads.
    pub fn flow(&self) -> Flow {
        self.flow
    }

    /// Sets the flow control mode for newly pushed payloads. Queued payloads keep their mode.
    pub fn set_flow(&mut self, flow: Flow) {
        self.flow = flow;
    }

    /// Sets how many bytes newly pushed payloads may send in total without credit.
    pub fn set_window(&mut self, bytes: u32) {
        self.window = bytes;
    }

    /// Queues a control frame, which is sent ahead of all other classes.
    pub fn push_control(&mut self, frame: C) {
        self.control.push_back(frame);
    }

    pub fn push_small(&mut self, frame: S) {
        self.small.push_back(frame);
    }

    /// Queues the rest of a payload whose first part has already been written.
    pub fn push_payload(&mut self, key: K, rest: Payload) {
        self.push(key, None, rest, self.flow, self.window);
    }

    /// Like [`Self::push_payload`], but the payload needs credit regardless of the flow mode.
    pub fn push_payload_on_credit(&mut self, key: K, rest: Payload) {
        self.push(key, None, rest, Flow::OnCredit, self.window);
    }

    /// Queues a large payload and its `first` frame. That frame carries a part of the payload,
    /// so it is scheduled like a chunk.
    pub fn push_large(&mut self, key: K, first: S, rest: Payload) {
        self.push(key, Some(first), rest, self.flow, self.window);
    }

    /// Like [`Self::push_large`], but the payload gets no share of the window.
    pub fn push_large_outside_window(&mut self, key: K, first: S, rest: Payload) {
        self.push(key, Some(first), rest, self.flow, 0);
    }

    fn push(&mut self, key: K, first: Option<S>, payload: Payload, flow: Flow, window: u32) {
        let (share, credit) = match flow {
            Flow::Free => (0, u64::MAX),
            Flow::OnCredit => {
                let needed = u32::try_from(payload.len()).unwrap_or(u32::MAX);
                let share = needed.min(window.saturating_sub(self.window_used));
                (share, share.into())
            }
        };
        self.window_used += share;
        self.wait_for_turn(Large { key, first, rest: Rest { payload, share }, credit });
    }

    /// Grants `bytes` of credit to a payload. Credit for an unknown payload arrived late and is
    /// ignored.
    pub fn add_credit(&mut self, key: K, bytes: u64) {
        if bytes == 0 {
            return;
        }
        if let Some(mut rest) = self.blocked.remove(&key) {
            self.window_used -= mem::take(&mut rest.share);
            self.large.push_back(Large { key, first: None, rest, credit: bytes });
        } else if let Some(large) = self.large.iter_mut().find(|large| large.key == key) {
            self.window_used -= mem::take(&mut large.rest.share);
            large.credit = large.credit.saturating_add(bytes);
        }
    }

    /// Discards the unsent part of a payload whose call has ended, and returns its length.
    pub fn drop_payload(&mut self, key: K) -> u64 {
        let mut dropped = 0;
        let mut discard = |rest: &Rest| {
            dropped += rest.payload.len();
            self.window_used -= rest.share;
        };
        if let Some(rest) = self.blocked.remove(&key) {
            discard(&rest);
        }
        self.large.retain(|large| {
            if large.key == key {
                discard(&large.rest);
            }
            large.key != key
        });
        dropped
    }

    /// Retains only the small frames and payloads that match the predicates. Control frames are
    /// kept.
    pub fn retain_calls(&mut self, small: impl Fn(&S) -> bool, payloads: impl Fn(&K) -> bool) {
        self.small.retain(small);
        self.large.retain(|large| payloads(&large.key));
        self.blocked.retain(|key, _| payloads(key));
        let remaining = self.large.iter().map(|large| &large.rest).chain(self.blocked.values());
        self.window_used = remaining.map(|rest| rest.share).sum();
    }

    pub fn clear(&mut self) {
        self.control.clear();
        self.clear_calls();
    }

    /// Discards everything except control frames.
    pub fn clear_calls(&mut self) {
        self.small.clear();
        self.large.clear();
        self.blocked.clear();
        self.window_used = 0;
    }

    /// Removes and returns the next frame to send.
    pub fn pop(&mut self) -> Option<Next<C, S, K>> {
        self.pop_limited(usize::MAX)
    }

    /// Like [`Self::pop`], but a chunk has at most `chunk_limit` bytes. If that is 0, large payloads
    /// wait.
    pub fn pop_limited(&mut self, chunk_limit: usize) -> Option<Next<C, S, K>> {
        if let Some(frame) = self.control.pop_front() {
            return Some(Next::Control(frame));
        }
        let chunk_is_due =
            self.small.is_empty() || u32::from(self.small_since_chunk) >= SMALL_FRAMES_PER_CHUNK;
        if chunk_is_due
            && chunk_limit > 0
            && let Some(part) = self.pop_part(chunk_limit)
        {
            self.small_since_chunk = 0;
            return Some(part);
        }
        let frame = self.small.pop_front()?;
        self.small_since_chunk = self.small_since_chunk.saturating_add(1);
        Some(Next::Small(frame))
    }

    fn pop_part(&mut self, chunk_limit: usize) -> Option<Next<C, S, K>> {
        let mut large = self.large.pop_front()?;
        if let Some(first) = large.first.take() {
            self.wait_for_turn(large);
            return Some(Next::Small(first));
        }
        let max_bytes = usize::try_from(large.credit).unwrap_or(usize::MAX).min(self.chunk_bytes());
        let data = large.rest.payload.take(max_bytes.min(chunk_limit));
        large.credit -= data.len() as u64;
        let (key, last) = (large.key, large.rest.payload.is_empty());
        let turn_bytes = usize::from(mem::take(&mut self.turn_bytes)) + data.len();
        if last {
            self.window_used -= large.rest.share;
        } else if turn_bytes < self.chunk_bytes()
            && large.credit > 0
            && let Ok(turn_bytes) = turn_bytes.try_into()
        {
            self.turn_bytes = turn_bytes;
            self.large.push_front(large);
        } else {
            self.wait_for_turn(large);
        }
        Some(Next::Chunk { key, data, last })
    }

    fn wait_for_turn(&mut self, large: Large<S, K>) {
        if large.credit > 0 || large.first.is_some() {
            self.large.push_back(large);
        } else if let Some(replaced) = self.blocked.insert(large.key, large.rest) {
            // A peer reused a key while the previous payload was still waiting.
            self.window_used -= replaced.share;
        }
    }
}

#[cfg(test)]
mod tests;
