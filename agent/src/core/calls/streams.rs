//! The device's end of [streams](rollcall_session::stream).
//!
//! A call that may open a stream gets a record here when its handler starts. The handler's first
//! output completes the call, and the record then holds a unit of capacity in the call's stead. It
//! is removed once the stream is closed and the handler has stopped.
//!
//! Each stream request is an entry of the call table, in the stage `Held` until it has a reply.

mod input;
#[cfg(test)]
mod tests;
mod watch;

use std::time::Duration;

use bytes::Bytes;
use hashbrown::HashMap;
use rollcall_proto::device::HandlerError;
use rollcall_session::{
    limits::{STREAM_IDLE, STREAM_PART_BYTES, STREAM_WINDOW_BYTES},
    stream::{
        self, Opening, Operation, Read, ReadReply, Request, Status, StreamBuffer, StreamId, StreamKind,
    },
};

use self::{input::TunnelInput, watch::Watch};
use super::{CallId, Calls, Effect, HandlerOutcome, IncomingCall, Permit, Route, Stage};
use crate::{
    call::Reply,
    core::{input::Output, token::Token},
    limits,
};

/// The streams of all devices, by the call that opens them.
#[derive(Debug, Default)]
pub(super) struct Streams {
    records: HashMap<CallId, Stream>,
    /// The streams that accept requests, by device and ID.
    open: HashMap<(usize, StreamId), CallId>,
    /// The same streams, by the route of their opening call.
    routes: HashMap<Route, CallId>,
    /// The number of streams that hold capacity, by device.
    counts: HashMap<usize, u32>,
    /// The devices whose count has changed and is yet to be reported.
    changed: Vec<usize>,
    /// A lower bound on the time at which any timer is due.
    due: Option<Duration>,
}

#[derive(Debug)]
struct Stream {
    device: usize,
    id: StreamId,
    action: String,
    /// The token of the opening call.
    token: Token,
    /// The permit of the opening call, which determines the capacity that the stream uses.
    permit: Permit,
    phase: Phase,
    handler: HandlerState,
    /// The largest part that the node accepts.
    max_bytes: usize,
    output: StreamBuffer<CallId>,
    /// Present in a tunnel.
    input: Option<TunnelInput>,
    watch: Option<Watch>,
}

#[derive(Debug, Clone, Copy)]
enum Phase {
    /// The handler has produced nothing yet, and is aborted at the deadline.
    Requested {
        deadline: Option<Duration>,
    },
    Open {
        expires: Duration,
        route: Option<Route>,
    },
    /// Waiting for the handler to stop.
    Closed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum HandlerState {
    Running,
    /// Waiting for `Effect::Resume`.
    Paused,
    Ended,
}

impl Stream {
    fn wake_at(&self) -> Option<Duration> {
        match self.phase {
            Phase::Requested { deadline } => deadline,
            Phase::Open { expires, .. } => {
                let held = [self.output.wake_at(), self.input.as_ref().and_then(TunnelInput::wake_at)];
                held.into_iter().flatten().chain(self.watch.map(Watch::wake_at)).chain([expires]).min()
            }
            Phase::Closed => None,
        }
    }
}

impl Streams {
    pub(super) fn len(&self) -> usize {
        self.records.len()
    }

    /// Returns how much of its tunnel capacity `device` uses.
    pub(super) fn tunnels(&self, device: usize) -> usize {
        self.records.values().filter(|it| it.device == device && it.permit == Permit::Tunnel).count()
    }

    /// Forgets the routes that match `is_gone`, whose tags a new session may reuse.
    pub(super) fn forget_routes(&mut self, is_gone: impl Fn(&Route) -> bool) {
        self.routes.retain(|route, _| !is_gone(route));
    }

    fn wake_by(&mut self, at: Option<Duration>) {
        self.due = self.due.into_iter().chain(at).min();
    }
}

/// The result of a stream request: a control value with a payload, or an error.
type Response = Result<(Status, Bytes), HandlerError>;

fn failure<T>(message: &str) -> Result<T, HandlerError> {
    Err(HandlerError { message: message.to_owned(), ..HandlerError::default() })
}

fn status(status: Status) -> Response {
    Ok((status, Bytes::new()))
}

fn read_response(reply: ReadReply) -> Response {
    match reply {
        ReadReply::Data(bytes) => Ok((Status::Data, bytes)),
        ReadReply::Last(bytes) => Ok((Status::Last, bytes)),
        ReadReply::Failed(error) => Err(error),
        ReadReply::Wait => status(Status::Wait),
        ReadReply::OutOfOrder => failure("the read is out of order"),
    }
}

impl Calls {
    /// Returns the number of `device`'s streams that hold capacity.
    pub(crate) fn stream_count(&self, device: usize) -> u32 {
        self.streams.counts.get(&device).copied().unwrap_or_default()
    }

    /// Returns a device whose stream count has changed since it was last returned.
    pub(crate) fn changed_stream_count(&mut self) -> Option<usize> {
        self.streams.changed.pop()
    }

    /// Returns when [`Self::tick_streams`] must be called next.
    pub(crate) fn streams_wake_at(&self) -> Option<Duration> {
        self.streams.due
    }

    /// Records that the handler of the call `id` may open a stream.
    pub(super) fn expect_stream(
        &mut self,
        id: CallId,
        device: usize,
        call: &IncomingCall,
        opening: Opening,
        deadline: Option<Duration>,
    ) {
        let deadline = deadline.map(|deadline| deadline + limits::DEADLINE_SLACK);
        let stream = Stream {
            device,
            id: opening.id,
            action: call.action.clone(),
            token: call.token.clone(),
            permit: self.table.get(&id).map_or(Permit::Ordinary, |entry| entry.permit),
            phase: Phase::Requested { deadline },
            handler: HandlerState::Running,
            max_bytes: STREAM_PART_BYTES.min(usize::try_from(call.max_payload).unwrap_or(usize::MAX)),
            output: StreamBuffer::new(STREAM_WINDOW_BYTES),
            input: (opening.kind == StreamKind::Tunnel).then(TunnelInput::default),
            watch: None,
        };
        self.streams.records.insert(id, stream);
        self.streams.wake_by(deadline);
    }

    /// Handles a report from the handler of `id`. If that opens the stream, returns the reply to the
    /// opening call.
    pub(crate) fn stream_output(
        &mut self,
        id: CallId,
        output: Output,
        now: Duration,
        out: &mut Vec<Effect>,
    ) -> Option<Reply> {
        let stream = self.streams.records.get_mut(&id)?;
        let mut reply = None;
        match output {
            Output::Data { bytes, content_type } => {
                stream.output.push(bytes);
                stream.handler = HandlerState::Paused;
                if let Phase::Requested { .. } = stream.phase {
                    reply = self.open_stream(id, now).map(|reply| reply.content_type(content_type));
                }
            }
            Output::End => stream.output.end(Ok(())),
            Output::Consumed => stream.input.iter_mut().for_each(TunnelInput::consumed),
        }
        self.advance_stream(id, now, out);
        reply
    }

    /// Opens the stream of the call `id` and returns its reply, unless the call is being aborted.
    fn open_stream(&mut self, id: CallId, now: Duration) -> Option<Reply> {
        let entry = self.table.get(&id).filter(|entry| matches!(entry.stage, Stage::Running))?;
        let Streams { records, open, routes, counts, changed, .. } = &mut self.streams;
        let stream = records.get_mut(&id)?;
        stream.phase = Phase::Open { expires: now + STREAM_IDLE, route: entry.asked.route };
        open.insert((stream.device, stream.id), id);
        routes.extend(entry.asked.route.map(|route| (route, id)));
        if stream.permit != Permit::Tunnel {
            *counts.entry(stream.device).or_default() += 1;
            changed.push(stream.device);
            self.busy[stream.device] += 1;
        }
        let more = Status::More(stream.id, stream.input.as_ref().map(|_| stream.max_bytes));
        let first = stream.output.take(stream.max_bytes.min(crate::limits::STREAM_OPENING_BYTES));
        Some(Reply::from(first).metadata(stream::KEY, more.to_string()))
    }

    /// Handles the end of the handler of `id`. Returns `outcome` if it is the result of the call,
    /// because no stream was opened.
    pub(crate) fn stream_handler_ended(
        &mut self,
        id: CallId,
        outcome: HandlerOutcome,
        now: Duration,
        out: &mut Vec<Effect>,
    ) -> Option<HandlerOutcome> {
        let Some(stream) = self.streams.records.get_mut(&id) else { return Some(outcome) };
        stream.handler = HandlerState::Ended;
        match stream.phase {
            Phase::Requested { .. } => {
                self.streams.records.remove(&id);
                return Some(outcome);
            }
            Phase::Closed => self.release_stream(id),
            Phase::Open { .. } => {
                let result = match outcome {
                    HandlerOutcome::Reply(reply) => {
                        stream.output.push(reply.payload);
                        Ok(())
                    }
                    // The call has had an effect, so it can no longer be rejected.
                    HandlerOutcome::Failed(error) => Err(HandlerError { rejected: false, ..error.0 }),
                    HandlerOutcome::Stopped => failure("the handler was stopped"),
                };
                stream.input.iter_mut().for_each(|input| input.end(result.clone()));
                stream.output.end(result);
                self.advance_stream(id, now, out);
            }
        }
        None
    }

    pub(crate) fn has_streams(&self) -> bool {
        !self.streams.records.is_empty()
    }

    /// Serves or holds the stream request `call`, whose entry is `request`.
    pub(super) fn stream_request(
        &mut self,
        request: CallId,
        device: usize,
        call: IncomingCall,
        deadline: Option<Duration>,
        now: Duration,
        out: &mut Vec<Effect>,
    ) {
        let Some(Ok(Request { id, operation })) = call.metadata.get(stream::KEY).map(|text| text.parse())
        else {
            return self.respond(request, failure("the stream request is malformed"), out);
        };
        let found = self
            .streams
            .open
            .get(&(device, id))
            .and_then(|id| Some((*id, self.streams.records.get_mut(id)?)));
        // The node has authorized the caller for this action only.
        let Some((id, stream)) =
            found.filter(|(_, it)| call.metadata.get(stream::ACTION_KEY) == Some(&it.action))
        else {
            return self.respond(request, status(Status::Gone), out);
        };
        if let Phase::Open { expires, .. } = &mut stream.phase
            && !call.metadata.contains_key(stream::INSPECT_KEY)
        {
            *expires = now + STREAM_IDLE;
        }
        let remaining = deadline.map(|deadline| deadline.saturating_sub(now));
        let immediate = match (operation, &mut stream.input) {
            (Operation::Read(read), _) => {
                let read = Read { max_bytes: read.max_bytes.min(stream.max_bytes), ..read };
                stream
                    .output
                    .read(request, read, remaining, now)
                    .map(|(to, reply)| (to, read_response(reply)))
            }
            (Operation::Write(part), Some(input)) => {
                input.write(request, part, call.payload, now + stream::wait_for(remaining))
            }
            (Operation::Write(_), None) => Some((request, failure("the stream takes no input"))),
            (Operation::Watch, _) => {
                let earlier = stream.watch.replace(Watch::new(request, remaining, now));
                earlier.map(|earlier| (earlier.request, status(Status::Wait)))
            }
            (Operation::Keep, Some(input)) => Some((request, input.keep())),
            (Operation::Keep, None) => Some((request, status(Status::Done))),
            (Operation::Close, _) => {
                self.close_stream(id, out);
                Some((request, status(Status::Done)))
            }
        };
        if let Some((request, response)) = immediate {
            self.respond(request, response, out);
        }
        self.advance_stream(id, now, out);
    }

    /// Replies to the held requests that can be served, and lets the handler continue if it can.
    fn advance_stream(&mut self, id: CallId, now: Duration, out: &mut Vec<Effect>) {
        let Some(stream) =
            self.streams.records.get_mut(&id).filter(|it| matches!(it.phase, Phase::Open { .. }))
        else {
            return;
        };
        let reads = std::iter::from_fn(|| stream.output.next_reply(now));
        let mut responses: Vec<_> = reads.map(|(request, reply)| (request, read_response(reply))).collect();
        if let Some(input) = &mut stream.input {
            out.extend(std::iter::from_fn(|| input.next_part()).map(|part| Effect::Input(id, part)));
            responses.extend(std::iter::from_fn(|| input.next_response(now)));
        }
        if !stream.output.is_idle() {
            responses.extend(stream.watch.take().map(|watch| (watch.request, status(Status::Done))));
        }
        if stream.handler == HandlerState::Paused && stream.output.has_capacity() {
            stream.handler = HandlerState::Running;
            out.push(Effect::Resume(id));
        }
        let wake_at = stream.wake_at();
        self.streams.wake_by(wake_at);
        responses.into_iter().for_each(|(request, response)| self.respond(request, response, out));
    }

    /// Sends the result of a stream request, unless it was cancelled or its connection was lost.
    fn respond(&mut self, request: CallId, response: Response, out: &mut Vec<Effect>) {
        let Some(entry) = self.table.get_mut(&request) else { return };
        let Some(route) = entry.asked.route else { return };
        let body = match response {
            Ok((status, payload)) => {
                self.results.reply(Reply::from(payload).metadata(stream::KEY, status.to_string()))
            }
            Err(error) => self.results.failure(error, 0),
        };
        out.push(Effect::Reply(
            route.connection,
            route.slot,
            Some(request),
            entry.asked.result(body.clone()),
        ));
        entry.stage = Stage::Replying(body);
    }

    /// Closes the stream that the call on `route` has opened, if any. The call was cancelled, so its
    /// caller has not learned of the stream.
    pub(super) fn cancel_opened_stream(&mut self, route: Route, out: &mut Vec<Effect>) {
        if let Some(&id) = self.streams.routes.get(&route) {
            self.close_stream(id, out);
        }
    }

    /// Like [`Self::cancel_opened_stream`], for a call from an earlier connection.
    pub(super) fn cancel_opened_stream_by_token(
        &mut self,
        device: usize,
        token: &[u8],
        out: &mut Vec<Effect>,
    ) {
        let opened =
            self.streams.records.iter().find(|(_, it)| it.device == device && it.token[..] == *token);
        if let Some((&id, _)) = opened {
            self.close_stream(id, out);
        }
    }

    pub(super) fn close_all_streams(&mut self, out: &mut Vec<Effect>) {
        let ids: Vec<CallId> = self.streams.records.keys().copied().collect();
        ids.into_iter().for_each(|id| self.close_stream(id, out));
    }

    fn close_stream(&mut self, id: CallId, out: &mut Vec<Effect>) {
        let Some(stream) = self.streams.records.get_mut(&id) else { return };
        let Phase::Open { route, .. } = stream.phase else { return };
        stream.phase = Phase::Closed;
        self.streams.open.remove(&(stream.device, stream.id));
        if let Some(route) = route.filter(|route| self.streams.routes.get(route) == Some(&id)) {
            self.streams.routes.remove(&route);
        }
        let mut held = std::mem::replace(&mut stream.output, StreamBuffer::new(0)).remove_reads(|_| true);
        held.extend(stream.input.take().into_iter().flat_map(TunnelInput::into_requests));
        held.extend(stream.watch.take().map(|watch| watch.request));
        match stream.handler {
            HandlerState::Ended => self.release_stream(id),
            HandlerState::Running | HandlerState::Paused => out.push(Effect::Abort(id)),
        }
        held.into_iter().for_each(|request| self.respond(request, status(Status::Gone), out));
    }

    /// Removes a closed stream whose handler has stopped, and frees its capacity.
    fn release_stream(&mut self, id: CallId) {
        let Some(Stream { device, permit, .. }) = self.streams.records.remove(&id) else { return };
        if permit == Permit::Tunnel {
            return;
        }
        self.busy[device] -= 1;
        self.streams.counts.entry(device).and_modify(|count| *count -= 1);
        self.streams.changed.push(device);
    }

    /// Ends the waits of held requests, closes idle streams, and aborts handlers that have produced
    /// nothing by their deadline. `is_steady` is false while the agent is moving or stopping.
    pub(crate) fn tick_streams(&mut self, is_steady: bool, now: Duration, out: &mut Vec<Effect>) {
        if self.streams.due.is_none_or(|due| due > now) {
            return;
        }
        let due =
            self.streams.records.iter().filter(|(_, stream)| stream.wake_at().is_some_and(|at| at <= now));
        for (id, phase) in due.map(|(id, stream)| (*id, stream.phase)).collect::<Vec<_>>() {
            match phase {
                Phase::Requested { .. } => self.abort_silent_handler(id, out),
                Phase::Open { expires, .. } if expires <= now => self.close_stream(id, out),
                Phase::Open { .. } | Phase::Closed => {
                    self.check_watch(id, is_steady, now, out);
                    self.advance_stream(id, now, out);
                }
            }
        }
        let next = self.streams.records.values().filter_map(Stream::wake_at).min();
        self.streams.due = next.map(|next| next.max(now + limits::STREAM_SWEEP));
    }

    fn abort_silent_handler(&mut self, id: CallId, out: &mut Vec<Effect>) {
        if let Some(stream) = self.streams.records.get_mut(&id) {
            stream.phase = Phase::Requested { deadline: None };
        }
        if let Some(entry) = self.table.get_mut(&id).filter(|entry| matches!(entry.stage, Stage::Running)) {
            entry.stage = Stage::Stopping;
            out.push(Effect::Abort(id));
        }
    }
}
