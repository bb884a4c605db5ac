//! The input of a tunnel. Parts can arrive out of order or repeatedly, and go to the handler once
//! and in order. A write is confirmed only after the handler has consumed its part, so a slow
//! consumer slows the caller, and closing a tunnel loses nothing that was confirmed.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::HandlerError;
use rollcall_session::{
    limits::{STREAM_PART_BYTES, STREAM_PARTS_AHEAD},
    stream::Status,
};

use super::{CallId, Response, failure, status};

/// Both maps have keys from `consumed` to `consumed + STREAM_PARTS_AHEAD`, which bounds them.
#[derive(Debug, Default)]
pub(super) struct TunnelInput {
    /// The parts that have not been passed to the handler yet.
    stored: BTreeMap<u64, Bytes>,
    /// The number of parts that have been passed to the handler.
    passed: u64,
    /// The number of parts that the handler has consumed.
    consumed: u64,
    /// The held write of each part, and when it stops waiting.
    writes: BTreeMap<u64, (CallId, Duration)>,
    /// How the handler has ended, after which no more parts are consumed.
    end: Option<Result<(), HandlerError>>,
}

impl TunnelInput {
    /// Stores a part, and holds its request until `until`. Returns a response that must be sent
    /// immediately: to this write, or to an earlier one of the same part.
    pub(super) fn write(
        &mut self,
        request: CallId,
        part: u64,
        bytes: Bytes,
        until: Duration,
    ) -> Option<(CallId, Response)> {
        if part < self.consumed {
            return Some((request, status(Status::Done)));
        }
        if part >= self.consumed + STREAM_PARTS_AHEAD || bytes.len() > STREAM_PART_BYTES {
            return Some((request, failure("the write is out of order or too large")));
        }
        if part >= self.passed {
            self.stored.entry(part).or_insert(bytes);
        }
        self.writes.insert(part, (request, until)).map(|(earlier, _)| (earlier, status(Status::Wait)))
    }

    /// Returns the next part for the handler.
    pub(super) fn next_part(&mut self) -> Option<Bytes> {
        let part = self.stored.remove(&self.passed)?;
        self.passed += 1;
        Some(part)
    }

    /// Records that the handler has consumed its oldest part.
    pub(super) fn consumed(&mut self) {
        self.consumed = self.passed.min(self.consumed + 1);
    }

    /// Records how the handler has ended.
    pub(super) fn end(&mut self, result: Result<(), HandlerError>) {
        self.end = Some(result);
    }

    /// Returns the response to `keep`. A caller that has read all output and has nothing to write
    /// learns of a failure only in this way.
    pub(super) fn keep(&self) -> Response {
        self.end.clone().unwrap_or(Ok(())).and(status(Status::Done))
    }

    /// Returns the next response to send.
    pub(super) fn next_response(&mut self, now: Duration) -> Option<(CallId, Response)> {
        let (part, response) = self.writes.iter().find_map(|(&part, &(_, until))| match &self.end {
            _ if part < self.consumed => Some((part, status(Status::Done))),
            Some(Ok(())) => Some((part, failure("the tunnel's input has ended"))),
            Some(Err(error)) => Some((part, Err(error.clone()))),
            None => (until <= now).then(|| (part, status(Status::Wait))),
        })?;
        self.writes.remove(&part).map(|(request, _)| (request, response))
    }

    pub(super) fn wake_at(&self) -> Option<Duration> {
        self.writes.values().map(|(_, until)| *until).min()
    }

    /// Returns the held writes.
    pub(super) fn into_requests(self) -> impl Iterator<Item = CallId> {
        self.writes.into_values().map(|(request, _)| request)
    }
}
