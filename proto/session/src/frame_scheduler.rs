//! The order of frames on one connection: control frames first, then small frames and chunks of large payloads by turns.
//!
//! Chunks are cut when the transport asks for them, so that a waiting payload costs no more than its bytes. A payload that needs
//! its receiver's credit waits aside until it has some, and holds up nothing else.

use std::{collections::VecDeque, hash::Hash};

use bytes::Bytes;
use hashbrown::HashMap;

use crate::{Payload, limits::SMALL_FRAMES_PER_CHUNK};

/// The frames that wait for one connection: `C` is a control frame, `S` a small one, `K` names a large payload.
#[derive(Debug)]
pub struct FrameScheduler<C, S, K> {
    control: VecDeque<C>,
    small: VecDeque<S>,
    large: VecDeque<Large<S, K>>,
    /// Large payloads without credit.
    blocked: HashMap<K, Payload>,
    small_since_chunk: u32,
    chunk_bytes: usize,
    flow: Flow,
}

/// How far the rest of a large payload goes by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    /// To its end: only the transport holds it back.
    Free,
    /// As far as its receiver has given credit.
    OnCredit,
}

#[derive(Debug)]
struct Large<S, K> {
    key: K,
    /// The frame with the first part, until it is sent.
    first: Option<S>,
    rest: Payload,
    /// Bytes of the rest that may be sent.
    credit: u64,
}

/// The next frame to write.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<C, S, K> {
    /// A control frame.
    Control(C),
    /// A small frame, or the one that a large payload begins with.
    Small(S),
    /// A part of a large payload.
    Chunk {
        /// Names the payload.
        key: K,
        /// The part.
        data: Bytes,
        /// True for the last part.
        last: bool,
    },
}

impl<C, S, K: Copy + Eq + Hash> FrameScheduler<C, S, K> {
    /// Nothing waits. Large payloads are sent in chunks of at most `chunk_bytes`.
    pub fn new(chunk_bytes: usize) -> Self {
        Self {
            control: VecDeque::new(),
            small: VecDeque::new(),
            large: VecDeque::new(),
            blocked: HashMap::new(),
            small_since_chunk: 0,
            chunk_bytes: chunk_bytes.max(1),
            flow: Flow::Free,
        }
    }

    /// How many frames and large payloads wait.
    pub fn queued(&self) -> usize {
        self.control.len() + self.small.len() + self.large.len() + self.blocked.len()
    }

    /// How many control frames wait.
    pub fn queued_control(&self) -> usize {
        self.control.len()
    }

    /// How many small frames wait.
    pub fn queued_small(&self) -> usize {
        self.small.len()
    }

    /// The small frame that waits, if nothing else can be sent now.
    pub fn only_small(&self) -> Option<&S> {
        self.small
            .front()
            .filter(|_| self.small.len() == 1 && self.control.is_empty() && self.large.is_empty())
    }

    /// True if nothing can be sent now: there is nothing, or it has no credit.
    pub fn is_idle(&self) -> bool {
        self.control.is_empty() && self.small.is_empty() && self.large.is_empty()
    }

    /// The most that a chunk holds.
    pub fn chunk_bytes(&self) -> usize {
        self.chunk_bytes
    }

    /// Sets the size of the chunks that are cut from now on.
    pub fn set_chunk_bytes(&mut self, bytes: usize) {
        self.chunk_bytes = bytes.max(1);
    }

    /// How far the payloads that are pushed now go by themselves.
    pub fn flow(&self) -> Flow {
        self.flow
    }

    /// Sets the flow of the payloads that are pushed from now on.
    pub fn set_flow(&mut self, flow: Flow) {
        self.flow = flow;
    }

    /// Adds a frame that goes before all others.
    pub fn push_control(&mut self, frame: C) {
        self.control.push_back(frame);
    }

    /// Adds a small frame.
    pub fn push_small(&mut self, frame: S) {
        self.small.push_back(frame);
    }

    /// Adds the rest of a payload whose first part was written just now.
    pub fn push_payload(&mut self, key: K, rest: Payload) {
        match self.flow {
            Flow::Free => self.large.push_back(Large { key, first: None, rest, credit: u64::MAX }),
            Flow::OnCredit => self.push_payload_on_credit(key, rest),
        }
    }

    /// As [`Self::push_payload`], but the payload waits for credit whatever the flow is.
    pub fn push_payload_on_credit(&mut self, key: K, rest: Payload) {
        self.blocked.insert(key, rest);
    }

    /// Adds a large payload with the frame that it begins with. That frame takes its turn among the chunks, as it is as large.
    pub fn push_large(&mut self, key: K, first: S, rest: Payload) {
        let credit = match self.flow {
            Flow::Free => u64::MAX,
            Flow::OnCredit => 0,
        };
        self.large.push_back(Large { key, first: Some(first), rest, credit });
    }

    /// The receiver has room for more of a payload. Credit for an unknown payload is late and changes nothing.
    pub fn add_credit(&mut self, key: K, bytes: u64) {
        if bytes == 0 {
            return;
        }
        if let Some(rest) = self.blocked.remove(&key) {
            self.large.push_back(Large { key, first: None, rest, credit: bytes });
        } else if let Some(large) = self.large.iter_mut().find(|large| large.key == key) {
            large.credit = large.credit.saturating_add(bytes);
        }
    }

    /// Drops the rest of a payload, as its call is over. Returns how many bytes that were.
    pub fn drop_payload(&mut self, key: K) -> u64 {
        let mut dropped = self.blocked.remove(&key).map_or(0, |rest| rest.len());
        self.large.retain(|large| {
            let stays = large.key != key;
            dropped += if stays { 0 } else { large.rest.len() };
            stays
        });
        dropped
    }

    /// Keeps only the small frames and the payloads for which these return true. Control frames stay.
    pub fn retain_calls(&mut self, small: impl Fn(&S) -> bool, payloads: impl Fn(&K) -> bool) {
        self.small.retain(small);
        self.large.retain(|large| payloads(&large.key));
        self.blocked.retain(|key, _| payloads(key));
    }

    /// Drops everything.
    pub fn clear(&mut self) {
        self.control.clear();
        self.clear_calls();
    }

    /// Drops everything but control frames.
    pub fn clear_calls(&mut self) {
        self.small.clear();
        self.large.clear();
        self.blocked.clear();
    }

    /// Takes the next frame out.
    pub fn pop(&mut self) -> Option<Next<C, S, K>> {
        if let Some(frame) = self.control.pop_front() {
            return Some(Next::Control(frame));
        }
        let chunk_is_due = self.small.is_empty() || self.small_since_chunk >= SMALL_FRAMES_PER_CHUNK;
        if chunk_is_due && let Some(part) = self.pop_part() {
            self.small_since_chunk = 0;
            return Some(part);
        }
        let frame = self.small.pop_front()?;
        self.small_since_chunk = self.small_since_chunk.saturating_add(1);
        Some(Next::Small(frame))
    }

    fn pop_part(&mut self) -> Option<Next<C, S, K>> {
        let mut large = self.large.pop_front()?;
        if let Some(first) = large.first.take() {
            self.wait_for_turn(large);
            return Some(Next::Small(first));
        }
        let most = usize::try_from(large.credit).unwrap_or(usize::MAX).min(self.chunk_bytes);
        let data = large.rest.take(most);
        large.credit -= data.len() as u64;
        let (key, last) = (large.key, large.rest.is_empty());
        if !last {
            self.wait_for_turn(large);
        }
        Some(Next::Chunk { key, data, last })
    }

    fn wait_for_turn(&mut self, large: Large<S, K>) {
        if large.credit == 0 {
            self.blocked.insert(large.key, large.rest);
        } else {
            self.large.push_back(large);
        }
    }
}

#[cfg(test)]
mod tests;
