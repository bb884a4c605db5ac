//! A fast path for HTTP/1.1 connections that make small calls (up to `SMALL_CALL_BYTES`, including
//! headers), as nearly all HTTP callers do.
//!
//! hyper's per-request processing would take longer than such a call itself, so this module parses
//! the requests and writes the responses directly. Pipelined calls run concurrently, and their
//! responses are written in order.
//!
//! At the first request that is not a small call, the connection and its unread bytes are handed to
//! hyper, which serves it from then on.

pub mod fuzz;
mod head;
mod response;
#[cfg(test)]
mod tests;

use std::{collections::VecDeque, future::pending, io, mem, pin::pin, sync::Arc, time::Duration};

use bytes::{Bytes, BytesMut};
use futures::{
    FutureExt, StreamExt,
    future::BoxFuture,
    stream::{FuturesOrdered, FuturesUnordered},
};
use http::{Request, Response};
use rollcall_transport::Connection;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::{Instant, sleep, timeout_at},
};

use self::{
    head::{Head, Next},
    response::ResponseWriter,
};
use super::reply_headers::HttpReply;
use crate::{
    limits::{PIPELINED_AHEAD, SMALL_CALL_BYTES, SMALL_CALL_TIMEOUT},
    listener::ending::{CloseSignal, closing_response, takes_closing_response},
};

/// A reply, or the HTTP error response for a failed call.
pub(super) type CallResult = Result<HttpReply, Box<Response<Bytes>>>;

/// Executes the calls that a connection receives.
pub(super) trait Calls: Send + Sync + 'static {
    /// Executes the call of one request. The extensions of `head` identify the peer. Dropping the
    /// future cancels the call.
    fn answer(&self, head: &Request<()>, payload: Bytes) -> impl Future<Output = CallResult> + Send;
}

/// A connection on the fast path.
pub(super) struct CallConnection<C> {
    connection: Connection,
    calls: Arc<C>,
    ending: CloseSignal,
    idle: Duration,
    /// The timers. `FuturesUnordered` polls one only after it has fired, rather than on each wakeup
    /// for a request or reply.
    alarms: FuturesUnordered<BoxFuture<'static, Alarm>>,
    /// Whether a call has completed since the last [`Alarm::Idle`].
    is_used: bool,
    /// Bytes that have been received but not yet processed.
    received: BytesMut,
    head: Head,
    responses: ResponseWriter,
}

/// A timer event that wakes an idle connection.
enum Alarm {
    /// The idle timer fired.
    Idle,
    /// The node is stopping, and the grace period for a final request has passed, or the client
    /// certificate has expired.
    Ended,
}

/// Why a connection leaves the fast path.
enum End {
    /// hyper must handle the next request.
    Other,
    /// The connection should be closed gracefully.
    Over,
    /// The client has disconnected.
    Broken,
}

impl From<io::Error> for End {
    fn from(_: io::Error) -> Self {
        Self::Broken
    }
}

impl<C: Calls> CallConnection<C> {
    /// Wraps a new connection, which is closed after it has been idle for at least `idle`.
    pub(super) fn new(connection: Connection, calls: Arc<C>, ending: CloseSignal, idle: Duration) -> Self {
        let (alarms, end) = (FuturesUnordered::new(), ending.clone());
        alarms.push(alarm_after(idle));
        let ended = async move {
            end.overdue().await;
            Alarm::Ended
        };
        alarms.push(ended.boxed());
        let head = Head::new(connection.peer().clone());
        Self {
            connection,
            calls,
            ending,
            idle,
            alarms,
            is_used: false,
            received: BytesMut::new(),
            head,
            responses: ResponseWriter::default(),
        }
    }

    /// Serves calls. Returns the connection, with its unprocessed bytes restored, if hyper must
    /// take over, or `None` if it has closed.
    pub(super) async fn serve(mut self) -> Option<Connection> {
        let end = loop {
            // Pin the future in place, because moving it would copy its whole state.
            if let Err(end) = pin!(self.serve_next()).await {
                break end;
            }
        };
        match end {
            End::Other => return Some(self.connection.unread(self.received.freeze())),
            // Ignore errors: the client may already be gone.
            End::Over => drop(self.connection.shutdown().await),
            End::Broken => {}
        }
        None
    }

    async fn serve_next(&mut self) -> Result<(), End> {
        let payload = self.next_call().await?;
        if !self.received.is_empty() {
            return Box::pin(self.serve_pipelined(payload)).await;
        }
        let answer = {
            let call = pin!(self.calls.answer(&self.head.request, payload));
            unless_gone(call, &mut self.connection, &mut self.received).await?
        };
        self.respond(answer, true).await
    }

    /// Runs pipelined calls concurrently, and writes their responses in request order.
    async fn serve_pipelined(&mut self, first: Bytes) -> Result<(), End> {
        let mut calls = FuturesOrdered::new();
        calls.push_back(self.start(first));
        // Start no more calls once the connection is closing. Clients assume that requests after a
        // `connection: close` response were not executed (RFC 9112, section 9.6).
        while calls.len() <= PIPELINED_AHEAD && !self.ending.has_begun() {
            let Next::Call(payload) = self.head.next(&mut self.received) else { break };
            calls.push_back(self.start(payload));
        }
        let mut answers = VecDeque::new();
        loop {
            if answers.is_empty() {
                answers.extend(unless_gone(calls.next(), &mut self.connection, &mut self.received).await?);
            }
            let Some(answer) = answers.pop_front() else { return Ok(()) };
            let mut response = pin!(self.respond(answer, answers.is_empty() && calls.is_empty()));
            // Keep driving the other calls while a slow client reads this response.
            loop {
                tokio::select! {
                    biased;
                    written = &mut response => break written?,
                    Some(answer) = calls.next() => answers.push_back(answer),
                }
            }
        }
    }

    /// Returns a future that executes the call whose head was parsed last.
    fn start(&mut self, payload: Bytes) -> impl Future<Output = CallResult> + Send + use<C> {
        let next = Head::new(self.connection.peer().clone());
        let (calls, head) = (Arc::clone(&self.calls), mem::replace(&mut self.head, next));
        async move { calls.answer(&head.request, payload).await }
    }

    /// Waits for the next call, and returns its payload.
    async fn next_call(&mut self) -> Result<Bytes, End> {
        let mut due = None;
        loop {
            match self.head.next(&mut self.received) {
                Next::Call(payload) => return Ok(payload),
                Next::Other => return Err(End::Other),
                Next::Part => {}
            }
            let is_idle = self.received.is_empty();
            // The previous payload has usually been dropped by now, so `reserve` can reuse its
            // allocation.
            self.received.reserve(SMALL_CALL_BYTES.saturating_sub(self.received.len()));
            let read = if is_idle {
                self.read_while_idle().await?
            } else {
                let due = *due.get_or_insert_with(|| Instant::now() + SMALL_CALL_TIMEOUT);
                let read = timeout_at(due, self.connection.read_buf(&mut self.received)).await;
                // Leave slow requests to hyper, which enforces their timeouts.
                read.map_err(|_elapsed| End::Other)??
            };
            if read == 0 {
                // Leave a truncated request to hyper, which reports it to the client.
                return Err(if self.received.is_empty() { End::Over } else { End::Other });
            }
        }
    }

    async fn read_while_idle(&mut self) -> Result<usize, End> {
        loop {
            let alarm = tokio::select! {
                biased;
                read = self.connection.read_buf(&mut self.received) => return Ok(read?),
                alarm = self.alarms.next() => alarm,
            };
            match alarm {
                Some(Alarm::Idle) if mem::take(&mut self.is_used) => self.alarms.push(alarm_after(self.idle)),
                Some(Alarm::Ended) if takes_closing_response(self.head.request.headers()) => {
                    self.connection.write_all(&closing_response()).await?;
                    return Err(End::Over);
                }
                Some(Alarm::Idle | Alarm::Ended) | None => return Err(End::Over),
            }
        }
    }

    /// Writes a response. `is_last` means that no other response is pending, so a closing
    /// connection can end with this one.
    async fn respond(&mut self, answer: CallResult, is_last: bool) -> Result<(), End> {
        let is_last = is_last && self.ending.has_begun();
        let mut response = self.responses.write(answer, is_last);
        self.connection.write_all_buf(&mut response).await?;
        self.connection.flush().await?;
        self.is_used = true;
        if is_last { Err(End::Over) } else { Ok(()) }
    }
}

fn alarm_after(idle: Duration) -> BoxFuture<'static, Alarm> {
    sleep(idle).map(|()| Alarm::Idle).boxed()
}

/// Awaits `call`, but cancels it if the client disconnects.
async fn unless_gone<F: Future>(
    call: F,
    connection: &mut Connection,
    received: &mut BytesMut,
) -> Result<F::Output, End> {
    tokio::select! {
        biased;
        result = call => Ok(result),
        () = gone(connection, received) => Err(End::Broken),
    }
}

/// Resolves when the client disconnects. A disconnect is not detected while further requests are
/// buffered, because reading pauses then.
async fn gone(connection: &mut Connection, received: &mut BytesMut) {
    while received.is_empty() {
        if !matches!(connection.read_buf(received).await, Ok(1..)) {
            return;
        }
    }
    pending().await
}
