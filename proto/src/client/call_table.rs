//! The state of the calls on one `InvokeStream`. Performs no I/O.
//!
//! A call is queued until the connection takes its frame, and then waits for its result. This
//! distinction determines the outcome if the call times out or the stream ends: a queued call was
//! not executed and can move to another stream, whereas a sent call may have been executed.
//!
//! A cancelled call that was already sent keeps its tag (its identifier on the stream) and its
//! concurrency permit until the node responds, so that a late result cannot be mistaken for that of
//! a newer call.

use std::{collections::VecDeque, task::Waker, time::Duration};

use bytes::Bytes;
use rollcall_session::Payload;
use slab::Slab;
use tokio::{sync::oneshot, time::Instant};
use tonic::Status;

use super::{
    CallError,
    call_frames::{Answer, EncodedCall, write_cancel, write_frame, write_packet},
    limits::{ANSWER_TIMEOUT, PACKET_BYTES, PACKET_FRAMES},
    stream::Credit,
};
use crate::api::{Outcome, Reason};

/// An encoded `InvokeResponse`, or the failure of the call.
pub(super) type End = Result<Bytes, Box<Failed>>;

/// The failure of a call on a stream.
#[derive(Debug)]
pub(super) struct Failed {
    pub(super) error: CallError,
    /// The call's concurrency permit. It is handed back if the node never accepted the call, so
    /// that the call can be retried on another stream.
    pub(super) kept: Option<Credit>,
}

/// A handle to a call in the table. `number` distinguishes calls that reuse a tag.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CallId {
    /// The tag on the wire, which is reused after the call completes.
    tag: usize,
    number: u64,
}

/// A call that has no result yet. It holds its concurrency permit (`credit`) until the node
/// responds, even if the caller has stopped waiting.
#[derive(Debug)]
struct PendingCall {
    number: u64,
    waiter: Option<oneshot::Sender<End>>,
    credit: Credit,
    /// The encoded call, or `None` once the connection has taken it.
    unsent: Option<EncodedCall>,
    /// True if a cancel frame still has to be sent.
    is_cancelled: bool,
    /// The call is not sent after this time. Its result may arrive up to `ANSWER_TIMEOUT` later.
    deadline: Instant,
}

/// The pending calls of a stream, and the queue of frames to send.
#[derive(Debug, Default)]
pub(super) struct CallTable {
    /// The pending calls, by tag.
    calls: Slab<PendingCall>,
    /// The tags of calls with a frame to send, without duplicates. May contain stale tags of calls
    /// that have been removed.
    queue: VecDeque<usize>,
    is_queued: Vec<bool>,
    /// Wakes the connection when there is something to send.
    connection: Option<Waker>,
    last_number: u64,
    /// True if no further calls will be added.
    is_closed: bool,
    /// The error with which the stream ended, if it has ended.
    ended: Option<CallError>,
}

impl CallTable {
    /// Adds a call and queues it for sending.
    ///
    /// # Errors
    ///
    /// Fails, returning the credit, if the stream has ended.
    pub(super) fn enter(
        &mut self,
        call: EncodedCall,
        credit: Credit,
        waiter: oneshot::Sender<End>,
        deadline: Instant,
    ) -> Result<CallId, Box<Failed>> {
        if let Some(why) = &self.ended {
            return Err(unsent(why.clone(), credit));
        }
        self.last_number += 1;
        let (number, waiter, unsent) = (self.last_number, Some(waiter), Some(call));
        let tag =
            self.calls.insert(PendingCall { number, waiter, credit, unsent, is_cancelled: false, deadline });
        self.queue(tag);
        Ok(CallId { tag, number })
    }

    /// Cancels the call `id` if it is still pending.
    pub(super) fn give_up(&mut self, id: CallId) {
        if self.calls.get(id.tag).is_some_and(|call| call.number == id.number) {
            self.cancel(id.tag);
        }
    }

    /// Fails the unsent calls whose deadline has passed, and the sent calls whose result is
    /// overdue.
    pub(super) fn end_late(&mut self, now: Instant) {
        let late = self.calls.iter().filter(|(_, call)| {
            let answer = if call.unsent.is_some() { Duration::ZERO } else { ANSWER_TIMEOUT };
            call.deadline + answer <= now && call.waiter.is_some()
        });
        let late: Vec<usize> = late.map(|(tag, _)| tag).collect();
        for tag in late {
            let waiter = self.calls[tag].waiter.take();
            let outcome = self.cancel(tag);
            if let Some(waiter) = waiter {
                let _ = waiter.send(Err(for_good(CallError::deadline(outcome))));
            }
        }
    }

    /// Removes an unsent call, or queues a cancel frame for a sent one. Returns the call's outcome.
    fn cancel(&mut self, tag: usize) -> Outcome {
        let call = &mut self.calls[tag];
        if call.unsent.is_some() {
            self.calls.remove(tag);
            return Outcome::NotExecuted;
        }
        (call.waiter, call.is_cancelled) = (None, true);
        self.queue(tag);
        Outcome::Unknown
    }

    /// Completes the call with `tag`. Unknown tags are ignored.
    pub(super) fn answer(&mut self, tag: u64, answer: Answer) {
        let tag = usize::try_from(tag).unwrap_or(usize::MAX);
        let Some(PendingCall { waiter, credit, .. }) = self.calls.try_remove(tag) else { return };
        let end = match answer {
            Answer::Response(response) => Ok(response),
            Answer::Failure(failure) => Err(failed((*failure).into(), credit)),
            Answer::Nothing => Err(for_good(Status::unknown("the node sent an empty result").into())),
        };
        if let Some(waiter) = waiter {
            let _ = waiter.send(end);
        }
    }

    /// Fails all calls because the stream ended with `why`. Unsent calls get the outcome
    /// `NotExecuted`, and sent calls get the outcome of `why`.
    pub(super) fn end(&mut self, why: &CallError) {
        self.ended = Some(why.clone());
        for PendingCall { waiter, credit, unsent: call, .. } in self.calls.drain() {
            let failed =
                if call.is_some() { unsent(why.clone(), credit) } else { failed(why.clone(), credit) };
            if let Some(waiter) = waiter {
                let _ = waiter.send(Err(failed));
            }
        }
    }

    /// Ends the request stream once the queued frames have been sent.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
    }

    /// Returns true if the request stream should end once the queue is empty.
    pub(super) fn is_over(&self) -> bool {
        self.is_closed || self.ended.is_some()
    }

    /// Registers the waker of the connection.
    pub(super) fn wait(&mut self, connection: &Waker) {
        self.connection = Some(connection.clone());
    }

    /// Takes the connection's waker if there is a frame to send or the stream should end.
    pub(super) fn woken(&mut self) -> Option<Waker> {
        if self.queue.is_empty() && !self.is_over() { None } else { self.connection.take() }
    }

    /// Builds the next message from as many queued frames as fit, or returns `None` if there are
    /// none.
    pub(super) fn next_message(&mut self) -> Option<Payload> {
        let (first, mut message) = (self.next_tag()?, Vec::new());
        if self.is_large(first) {
            let payload = self.write_next(&mut message);
            let mut message = Payload::from(Bytes::from(message));
            message.push(payload);
            return Some(message);
        }
        let first_bytes = self.calls[first].unsent.as_ref().map_or(0, EncodedCall::message_len);
        message.reserve((first_bytes * self.queue.len().min(PACKET_FRAMES)).min(PACKET_BYTES + first_bytes));
        write_packet(&mut message, |into| {
            let mut frames = 0;
            while frames < PACKET_FRAMES
                && into.len() < PACKET_BYTES
                && self.next_tag().is_some_and(|tag| !self.is_large(tag))
            {
                write_frame(into, |into| drop(self.write_next(into)));
                frames += 1;
            }
        });
        Some(Bytes::from(message).into())
    }

    fn queue(&mut self, tag: usize) {
        if self.is_queued.len() <= tag {
            self.is_queued.resize(tag + 1, false);
        }
        if !std::mem::replace(&mut self.is_queued[tag], true) {
            self.queue.push_back(tag);
        }
    }

    /// Returns the first queued tag that has a frame to send, discarding stale tags.
    fn next_tag(&mut self) -> Option<usize> {
        while let Some(tag) = self.queue.front() {
            if self.calls.get(*tag).is_some_and(|call| call.unsent.is_some() || call.is_cancelled) {
                return Some(*tag);
            }
            self.is_queued[*tag] = false;
            self.queue.pop_front();
        }
        None
    }

    /// Returns true if the call's next frame needs a message of its own.
    fn is_large(&self, tag: usize) -> bool {
        let is_large = |call: &EncodedCall| !call.payload.is_empty() || call.head.len() > PACKET_BYTES;
        self.calls[tag].unsent.as_ref().is_some_and(is_large)
    }

    /// Dequeues the first call and writes its frame. A large payload is returned instead of
    /// written.
    fn write_next(&mut self, into: &mut Vec<u8>) -> Bytes {
        let Some(tag) = self.queue.pop_front() else { return Bytes::new() };
        self.is_queued[tag] = false;
        let call = &mut self.calls[tag];
        match call.unsent.take() {
            Some(unsent) => {
                unsent.write(tag as u64, into);
                unsent.payload
            }
            None => {
                call.is_cancelled = false;
                write_cancel(tag as u64, into);
                Bytes::new()
            }
        }
    }
}

/// Wraps the failure of a sent call. The call can be retried on another stream if the node refused
/// it because it is stopping or the connection has reached its maximum age.
fn failed(error: CallError, credit: Credit) -> Box<Failed> {
    let is_over = error.reason == Reason::ShuttingDown && error.outcome == Outcome::NotExecuted;
    Box::new(Failed { error, kept: is_over.then_some(credit) })
}

/// Wraps the failure of a call that was never sent, which can be retried on another stream.
fn unsent(error: CallError, credit: Credit) -> Box<Failed> {
    Box::new(Failed { error: CallError { outcome: Outcome::NotExecuted, ..error }, kept: Some(credit) })
}

/// Wraps a failure that must not be retried on another stream.
pub(super) fn for_good(error: CallError) -> Box<Failed> {
    Box::new(Failed { error, kept: None })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use prost::Message;
    use tokio::sync::Semaphore;

    use super::*;
    use crate::api::{InvokeRequest, InvokeStreamRequest, invoke_stream_request::Kind};

    struct Calls {
        table: CallTable,
        credits: Arc<Semaphore>,
        now: Instant,
    }

    type Waiter = oneshot::Receiver<End>;

    impl Calls {
        fn new() -> Self {
            let table = CallTable::default();
            Self { table, credits: Arc::new(Semaphore::new(1_000)), now: Instant::now() }
        }

        /// Adds a call with a payload of `bytes` bytes and a deadline `seconds` from now.
        fn enter(&mut self, bytes: usize, seconds: u64) -> (CallId, Waiter) {
            let request = InvokeRequest { payload: vec![0; bytes].into(), ..InvokeRequest::default() };
            self.enter_request(&request, seconds)
        }

        fn enter_request(&mut self, request: &InvokeRequest, seconds: u64) -> (CallId, Waiter) {
            let credit = Arc::clone(&self.credits).try_acquire_owned().expect("credit should be available");
            let (waiter, answer) = oneshot::channel();
            let deadline = self.now + Duration::from_secs(seconds);
            (
                self.table
                    .enter(EncodedCall::of(request, ANSWER_TIMEOUT), credit, waiter, deadline)
                    .expect("call table should be open"),
                answer,
            )
        }

        /// Drains the queued messages. A call is shown as `+TAG` and a cancellation as `-TAG`.
        fn sent(&mut self) -> Vec<Vec<String>> {
            let name = |frame: &InvokeStreamRequest| match frame.kind {
                Some(Kind::Cancel(_)) => format!("-{}", frame.tag),
                _ => format!("+{}", frame.tag),
            };
            let messages = std::iter::from_fn(|| self.table.next_message());
            let read = messages.map(|message| {
                InvokeStreamRequest::decode(message.into_bytes()).expect("failed to decode the frame")
            });
            read.map(|message| match &message.kind {
                Some(Kind::Packet(packet)) => packet.frames.iter().map(name).collect(),
                _ => vec![name(&message)],
            })
            .collect()
        }

        fn in_flight(&self) -> usize {
            1_000 - self.credits.available_permits()
        }
    }

    fn error(waiter: &mut Waiter) -> (Outcome, bool) {
        let failed = waiter.try_recv().expect("call should have ended").expect_err("call should have failed");
        (failed.error.outcome, failed.kept.is_some())
    }

    #[test]
    fn queued_frames_are_packed_within_size_limits() {
        let mut calls = Calls::new();
        let _waiters = [1, 100_000, 1].map(|bytes| calls.enter(bytes, 9));
        assert_eq!(calls.sent(), [["+0"], ["+1"], ["+2"]], "large payload should be sent in its own message");
        let mut calls = Calls::new();
        let _waiters =
            vec![0; PACKET_FRAMES + 3].into_iter().map(|bytes| calls.enter(bytes, 9)).collect::<Vec<_>>();
        assert_eq!(calls.sent().iter().map(Vec::len).collect::<Vec<_>>(), [PACKET_FRAMES, 3]);
        let _more = [1_000; 100].map(|bytes| calls.enter(bytes, 9));
        assert_eq!(calls.sent().len(), 4, "packets should be split at the size limit");
        let [_small, _long] = [0, 2 * PACKET_BYTES].map(|bytes| {
            let request = InvokeRequest { action: "a".repeat(bytes), ..InvokeRequest::default() };
            calls.enter_request(&request, 9)
        });
        assert_eq!(
            calls.sent().len(),
            2,
            "oversized frame should be sent alone because a node may refuse it"
        );
    }

    #[test]
    fn abandoned_call_is_dropped_if_unsent_or_cancelled_once() {
        let mut calls = Calls::new();
        let [unsent, kept] = [calls.enter(1, 9), calls.enter(1, 9)];
        calls.table.give_up(unsent.0);
        assert_eq!((calls.in_flight(), calls.sent()), (1, vec![vec!["+1".to_owned()]]));
        calls.table.give_up(kept.0);
        calls.table.give_up(kept.0);
        assert_eq!((calls.in_flight(), calls.sent()), (1, vec![vec!["-1".to_owned()]]));
        calls.table.answer(1, Answer::Nothing);
        assert_eq!(calls.in_flight(), 0, "credit should be released when the result arrives");
    }

    #[test]
    fn stale_cancel_does_not_affect_call_reusing_tag() {
        let mut calls = Calls::new();
        let previous = calls.enter(1, 9);
        assert_eq!(calls.sent(), [["+0"]]);
        calls.table.give_up(previous.0);
        calls.table.answer(0, Answer::Response(Bytes::new()));
        let mut next = calls.enter(1, 9);
        calls.table.give_up(previous.0);
        assert_eq!(calls.sent(), [["+0"]]);
        calls.table.answer(0, Answer::Response(Bytes::from_static(b"x")));
        assert_eq!(
            next.1.try_recv().expect("call should have ended").expect("call should have succeeded"),
            "x"
        );
    }

    #[test]
    fn expired_call_outcome_depends_on_whether_it_was_sent() {
        let mut calls = Calls::new();
        let (_, mut sent) = calls.enter(1, 1);
        assert_eq!(calls.sent(), [["+0"]]);
        let [(_, mut unsent), (_, mut in_time)] = [calls.enter(1, 1), calls.enter(1, 3)];
        calls.table.end_late(calls.now + Duration::from_secs(1));
        assert_eq!(error(&mut unsent), (Outcome::NotExecuted, false));
        assert!(sent.try_recv().is_err(), "sent call should keep waiting for a late result");
        calls.table.end_late(calls.now + Duration::from_secs(1) + ANSWER_TIMEOUT);
        assert_eq!(error(&mut sent), (Outcome::Unknown, false));
        assert!(in_time.try_recv().is_err());
        assert_eq!(calls.sent(), [["+2", "-0"]]);
    }

    #[test]
    fn stream_end_returns_unsent_calls_for_retry() {
        let mut calls = Calls::new();
        let (_, mut sent) = calls.enter(1, 1);
        assert_eq!(calls.sent(), [["+0"]]);
        let (_, mut unsent) = calls.enter(1, 1);
        calls.table.end(&Status::unavailable("the connection broke").into());
        assert_eq!(error(&mut sent), (Outcome::Unknown, false));
        assert_eq!(error(&mut unsent), (Outcome::NotExecuted, true));
        assert!(calls.table.is_over() && calls.sent().is_empty());
    }
}
