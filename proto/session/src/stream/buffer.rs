//! The device's end of a stream's output: the bytes that the caller has not acknowledged, and the
//! reads that wait for more.
//!
//! A part is cut from the buffered bytes only when a read asks for it. Parts are therefore small
//! while the caller keeps up with the handler, and as large as allowed while it does not.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use bytes::{Bytes, BytesMut};

use super::Read;
use crate::{
    limits::{STREAM_PART_BYTES, STREAM_WAIT},
    messages::HandlerError,
};

/// Smaller pieces of output are copied into one allocation, which bounds the overhead per byte.
const COPIED_BYTES: usize = 4 * 1024;

/// The output of one stream. `R` identifies a read, so that its reply can be sent.
#[derive(Debug)]
pub struct StreamBuffer<R> {
    window: usize,
    /// The output that is not in a part yet: `pieces`, followed by `tail`.
    pieces: VecDeque<Bytes>,
    tail: BytesMut,
    uncut_bytes: usize,
    /// The unacknowledged parts. The first has the number `received`.
    parts: VecDeque<Bytes>,
    part_bytes: usize,
    received: u64,
    /// How the handler ended, once it has.
    end: Option<Result<(), HandlerError>>,
    /// At most one read for each part, so `STREAM_PARTS_AHEAD` bounds this.
    reads: BTreeMap<u64, WaitingRead<R>>,
}

#[derive(Debug)]
struct WaitingRead<R> {
    request: R,
    max_bytes: usize,
    until: Duration,
}

/// The reply to a read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ReadReply {
    /// The part. More may follow.
    Data(Bytes),
    /// The last part, which may be empty.
    Last(Bytes),
    /// The handler failed, after producing all earlier parts.
    Failed(HandlerError),
    /// The part does not exist yet.
    Wait,
    /// The part was already acknowledged, or the read acknowledges a part that does not exist.
    OutOfOrder,
}

impl<R> StreamBuffer<R> {
    /// Creates a buffer that has room while it holds less than `window` bytes.
    pub fn new(window: usize) -> Self {
        Self {
            window,
            pieces: VecDeque::new(),
            tail: BytesMut::new(),
            uncut_bytes: 0,
            parts: VecDeque::new(),
            part_bytes: 0,
            received: 0,
            end: None,
            reads: BTreeMap::new(),
        }
    }

    /// Returns whether the handler may produce more output.
    pub fn has_capacity(&self) -> bool {
        self.uncut_bytes + self.part_bytes < self.window
    }

    /// Returns whether the caller has acknowledged all output, and more may follow.
    pub fn is_idle(&self) -> bool {
        self.uncut_bytes == 0 && self.parts.is_empty() && self.end.is_none()
    }

    /// Appends output, even if the buffer has no room. Ignored after [`Self::end`].
    pub fn push(&mut self, bytes: Bytes) {
        if self.end.is_some() {
            return;
        }
        self.uncut_bytes += bytes.len();
        if bytes.len() < COPIED_BYTES {
            return self.tail.extend_from_slice(&bytes);
        }
        self.seal_tail();
        self.pieces.push_back(bytes);
    }

    /// Ends the output, with the handler's error if it failed. Only the first call counts.
    pub fn end(&mut self, result: Result<(), HandlerError>) {
        self.end.get_or_insert(result);
    }

    /// Removes up to `max_bytes` of the output that is not in a part yet. Before the first read,
    /// this yields the payload of the opening reply.
    pub fn take(&mut self, max_bytes: usize) -> Bytes {
        self.seal_tail();
        let length = max_bytes.min(self.uncut_bytes);
        self.uncut_bytes -= length;
        let mut taken = BytesMut::new();
        while taken.len() < length
            && let Some(piece) = self.pieces.front_mut()
        {
            let slice = piece.split_to(piece.len().min(length - taken.len()));
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            if slice.len() == length {
                return slice;
            }
            taken.reserve(length - taken.len());
            taken.extend_from_slice(&slice);
        }
        taken.freeze()
    }

    fn seal_tail(&mut self) {
        if !self.tail.is_empty() {
            self.pieces.push_back(std::mem::take(&mut self.tail).freeze());
        }
    }

    /// Registers a read whose caller waits for `remaining`. Returns a reply that must be sent
    /// immediately: to this read if it is out of order, or to an earlier read of the same part.
    pub fn read(
        &mut self,
        request: R,
        read: Read,
        remaining: Option<Duration>,
        now: Duration,
    ) -> Option<(R, ReadReply)> {
        if read.part < self.received || read.received > self.next_part() {
            return Some((request, ReadReply::OutOfOrder));
        }
        while self.received < read.received {
            self.part_bytes -= self.parts.pop_front().map_or(0, |part| part.len());
            self.received += 1;
        }
        let max_bytes = read.max_bytes.min(STREAM_PART_BYTES);
        let waiting = WaitingRead { request, max_bytes, until: now + wait_for(remaining) };
        self.reads.insert(read.part, waiting).map(|earlier| (earlier.request, ReadReply::Wait))
    }

    /// Returns the next reply to send, in the order of the parts. After calling any other method,
    /// and at [`Self::wake_at`], call this until it returns `None`.
    pub fn next_reply(&mut self, now: Duration) -> Option<(R, ReadReply)> {
        let (&part, first) = self.reads.first_key_value()?;
        let max_bytes = first.max_bytes;
        // Also cut the parts whose reads were overtaken by this one.
        while self.next_part() <= part && self.uncut_bytes > 0 {
            let cut = self.take(max_bytes);
            self.part_bytes += cut.len();
            self.parts.push_back(cut);
        }
        let (part, reply) = match self.reply_for(part) {
            Some(reply) => (part, reply),
            None => (*self.reads.iter().find(|(_, read)| read.until <= now)?.0, ReadReply::Wait),
        };
        self.reads.remove(&part).map(|read| (read.request, reply))
    }

    fn reply_for(&self, part: u64) -> Option<ReadReply> {
        let Some(index) = part.checked_sub(self.received) else { return Some(ReadReply::OutOfOrder) };
        let end = self.end.as_ref().filter(|_| self.uncut_bytes == 0);
        Some(match (self.parts.get(index as usize), end) {
            (Some(bytes), Some(Ok(()))) if part + 1 == self.next_part() => ReadReply::Last(bytes.clone()),
            (Some(bytes), _) => ReadReply::Data(bytes.clone()),
            (None, Some(Ok(()))) => ReadReply::Last(Bytes::new()),
            (None, Some(Err(error))) => ReadReply::Failed(error.clone()),
            (None, None) => return None,
        })
    }

    fn next_part(&self) -> u64 {
        self.received + self.parts.len() as u64
    }

    /// Returns the time at which the next read stops waiting.
    pub fn wake_at(&self) -> Option<Duration> {
        self.reads.values().map(|read| read.until).min()
    }

    /// Removes and returns the waiting reads that match `is_removed`.
    pub fn remove_reads(&mut self, mut is_removed: impl FnMut(&R) -> bool) -> Vec<R> {
        let removed;
        (removed, self.reads) =
            std::mem::take(&mut self.reads).into_iter().partition(|(_, read)| is_removed(&read.request));
        removed.into_values().map(|read| read.request).collect()
    }
}

/// Returns how long a device holds a request whose caller waits for `remaining`.
pub fn wait_for(remaining: Option<Duration>) -> Duration {
    remaining.map_or(STREAM_WAIT, |remaining| STREAM_WAIT.min(remaining / 2))
}
