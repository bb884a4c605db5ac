//! The task behind one `InvokeStream`. It runs many calls concurrently and sends their results in
//! completion order.
//!
//! The task applies no backpressure to the caller. A call beyond the in-flight limit fails
//! individually with `OVERLOADED`. Overload ends the whole stream only if the caller keeps sending
//! calls without reading their results.

use std::{
    future::{Future, poll_fn},
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::StreamExt;
use rollcall_router::{Failure, Outcome, Reason};
use rollcall_session::Payload;
use rollcall_transport::when_woken;
use tokio::{sync::mpsc, time::Instant};
use tokio_util::sync::CancellationToken;
use tonic::{Status, Streaming};

use super::{
    call_message,
    caller_frames::{self, CallerFrame, FrameKind},
    result_queue::ResultQueue,
    service::{Sender, method},
};
use crate::{
    access::{RuleChanges, StreamCaller},
    api::{
        error::{refusal::Refusal, status::kind},
        grpc::connection_end::ConnectionEnd,
    },
    calls::{
        Arrival, CallContext, CallError, CallNames, CallPipeline, CallRequest, CallService, InvalidCall,
        InvalidField,
    },
    limits::{STREAM_BURST, STREAM_CALLS, STREAM_RESULTS},
    telemetry::traces::Method,
};

static METHOD: Method = method("rollcall.v1.InvokeService/InvokeStream");

/// The channel that carries encoded results to the transport.
pub(super) type Responses = mpsc::Sender<Result<Payload, Status>>;

/// The state of one stream.
pub(super) struct InvokeStream {
    service: CallService,
    calls: CallPipeline,
    caller: StreamCaller,
    rule_changes: Option<RuleChanges>,
    sender: Sender,
    responses: Responses,
    /// Results that the transport has not taken yet.
    answers: ResultQueue,
    /// Set once the connection is about to close. The stream then rejects new calls, and ends when
    /// all results have been sent.
    connection_end: Option<ConnectionEnd>,
}

impl InvokeStream {
    pub(super) fn new(
        service: CallService,
        caller: StreamCaller,
        sender: Sender,
        responses: Responses,
        answers: ResultQueue,
    ) -> Self {
        let calls = service.pipeline();
        let rule_changes = caller.review_each_call();
        Self { service, calls, caller, rule_changes, sender, responses, answers, connection_end: None }
    }

    /// Runs the stream to completion.
    ///
    /// If the caller closes its side or `connection_end` resolves, the stream ends after all
    /// results have been sent. It ends immediately if the caller disconnects or the node has
    /// `drained`.
    pub(super) async fn run(
        mut self,
        messages: Streaming<Bytes>,
        connection_end: impl Future<Output = ConnectionEnd>,
        drained: CancellationToken,
    ) {
        let responses = self.responses.clone();
        let mut drained = when_woken(Box::pin(drained.cancelled()));
        let mut connection_end = when_woken(Box::pin(connection_end));
        let mut gone = when_woken(Box::pin(responses.closed()));
        // `None` once the caller has closed its side.
        let mut messages = Some(messages);
        while (messages.is_some() && self.connection_end.is_none())
            || !self.calls.is_empty()
            || !self.answers.is_empty()
        {
            let (has_answers, is_open) = (!self.answers.is_empty(), self.connection_end.is_none());
            let mut has_drained = false;
            tokio::select! {
                worked = poll_fn(|cx| self.poll_work(cx, &mut messages)) => {
                    if let Err(status) = worked {
                        let refusal = self.unreadable(&status);
                        return self.end(refusal).await;
                    }
                }
                Ok(permit) = responses.reserve(), if has_answers => {
                    if let Some(message) = self.answers.take() {
                        permit.send(Ok(message));
                    }
                }
                why = &mut connection_end, if is_open => self.connection_end = Some(why),
                () = &mut drained => {
                    has_drained = true;
                    poll_fn(|cx| Poll::Ready(self.take_results(cx))).await;
                }
                () = &mut gone => return,
            }
            self.send_queued_results();
            if has_drained {
                let refusal = self.cut_short();
                return self.end(refusal).await;
            }
            if self.answers.len() > STREAM_RESULTS {
                return self.end(not_reading()).await;
            }
        }
        if let Some(why) = self.connection_end.filter(|_| messages.is_some()) {
            self.end(why.refusal()).await;
        }
    }

    /// Handles incoming messages and completed calls, and returns `Ready` if there were any. Calls
    /// that arrive together start together, so that their results can share messages.
    fn poll_work(
        &mut self,
        cx: &mut Context<'_>,
        messages: &mut Option<Streaming<Bytes>>,
    ) -> Poll<Result<(), Status>> {
        if let Some(earlier) =
            self.rule_changes.as_mut().and_then(|changes| changes.take(cx, &mut self.caller))
        {
            self.calls.end_unpermitted(&earlier, self.caller.last());
        }
        let has_read = self.read(cx, messages)?;
        let has_results = self.take_results(cx);
        if has_read || has_results { Poll::Ready(Ok(())) } else { Poll::Pending }
    }

    /// Reads the available messages, stopping after `STREAM_BURST` frames so that results are not
    /// starved. Returns whether anything was read.
    fn read(
        &mut self,
        cx: &mut Context<'_>,
        messages: &mut Option<Streaming<Bytes>>,
    ) -> Result<bool, Status> {
        let (mut frames, mut has_read) = (0, false);
        while frames < STREAM_BURST
            && let Some(open) = messages
            && let Poll::Ready(message) = open.poll_next_unpin(cx)
        {
            has_read = true;
            match message {
                Some(message) => frames += self.received(&message?)?.max(1),
                None => *messages = None,
            }
        }
        Ok(has_read)
    }

    /// Moves completed calls to the result queue, and returns whether there were any.
    fn take_results(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_results = false;
        while let Poll::Ready((tag, result)) =
            self.calls.poll_result(cx, self.caller.last(), &self.sender.connection)
        {
            self.answers.push(tag, result);
            has_results = true;
        }
        has_results
    }

    /// Handles a message from the caller, and returns the number of frames in it.
    fn received(&mut self, message: &Bytes) -> Result<usize, Status> {
        // All frames share one arrival time, so a call's latency includes the few microseconds
        // spent on earlier frames.
        let arrival = Arrival { at: Instant::now(), ..self.sender.arrival };
        caller_frames::each(message, |frame, buffer| self.handle(frame, buffer, arrival))
    }

    fn handle(&mut self, frame: CallerFrame<'_>, buffer: &Bytes, arrival: Arrival) -> Result<(), Status> {
        let tag = frame.tag;
        let started = match frame.kind {
            Some(FrameKind::Call(call)) => self.start(tag, call_message::read(call, buffer)?, arrival),
            Some(FrameKind::Cancel) => {
                self.calls.cancel(tag);
                Ok(())
            }
            Some(FrameKind::Packet(..)) => {
                Err(InvalidField::new("kind", "packets must not be nested").into())
            }
            None => Err(InvalidField::new("kind", "is required: call or cancel").into()),
        };
        if let Err(error) = started {
            self.answers.push(tag, Err(error.into()));
        }
        Ok(())
    }

    fn start(
        &mut self,
        tag: u64,
        request: Result<CallRequest, Box<InvalidCall>>,
        arrival: Arrival,
    ) -> Result<(), CallError> {
        if let Some(why) = self.connection_end {
            // Not counted in metrics: the caller resends the call elsewhere, and it is counted
            // there.
            return Err(Failure::not_executed(Reason::ShuttingDown, why.message()).into());
        }
        let context = CallContext {
            identity: self.caller.identity(),
            connection: &self.sender.connection,
            address: self.sender.address,
            arrival,
            method: &METHOD,
        };
        if self.calls.len() + self.answers.len() >= STREAM_CALLS {
            let message = format!(
                "this stream is at its limit of {STREAM_CALLS} calls in flight: wait for results or \
                 open another stream"
            );
            let names = request.map_or_else(|call| call.names, |request| CallNames::of(&request));
            return Err(self.service.refuse(
                context,
                &names,
                Failure::not_executed(Reason::Overloaded, message),
            ));
        }
        let request = request.map_err(|call| self.service.refuse(context, &call.names, call.invalid))?;
        self.calls.start(tag, request, context)
    }

    /// Sends as many queued results as the transport can accept without waiting.
    fn send_queued_results(&mut self) {
        while !self.answers.is_empty()
            && let Ok(permit) = self.responses.try_reserve()
            && let Some(message) = self.answers.take()
        {
            permit.send(Ok(message));
        }
    }

    /// Returns the error that ends the stream after the drain. Calls without a result may have run.
    fn cut_short(&self) -> Refusal {
        if self.calls.is_empty() && self.answers.is_empty() {
            return ConnectionEnd::Drain.refusal();
        }
        Refusal::new(
            kind::STREAM_CUT,
            "this node is shutting down; calls without a result may have been executed",
        )
    }

    /// Returns the error for an unreadable message. Calls without a result may have run.
    fn unreadable(&self, status: &Status) -> Refusal {
        let refusal = Refusal::of_transport(status);
        if self.calls.is_empty() && self.answers.is_empty() {
            return refusal;
        }
        refusal.with("outcome", Outcome::Unknown.as_str())
    }

    async fn end(self, refusal: Refusal) {
        let responses = self.responses.clone();
        // Free the stream's state first, because sending the status can block indefinitely if the
        // caller has stopped reading.
        drop(self);
        // Sending fails only if the caller has disconnected.
        let _ = responses.send(Err(refusal.into())).await;
    }
}

fn not_reading() -> Refusal {
    let message = format!(
        "closing the stream because more than {STREAM_RESULTS} results are unread: read results \
         while sending calls"
    );
    Refusal::of_reason(Reason::Overloaded, Outcome::Unknown, message)
}
