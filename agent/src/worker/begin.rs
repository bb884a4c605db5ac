//! Starts handlers. Most complete on their first poll; the others continue in a separate task.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
    time::Duration,
};

use futures::{
    FutureExt,
    future::{AbortHandle, AbortRegistration, Abortable},
};
use tokio::{
    runtime::Handle,
    sync::mpsc,
    time::{Instant, timeout_at},
};

use crate::{
    call::{Call, HandlerError, Reply},
    core::{CallId, HandlerOutcome, IncomingCall, Input},
    event::Emitter,
    handler::{DynHandler, HandlerFuture},
    limits,
    streaming::StreamLink,
};

/// An admitted call whose handler has not been started.
pub(super) struct ReadyCall {
    pub(super) id: CallId,
    pub(super) handler: Arc<dyn DynHandler>,
    pub(super) call: Box<IncomingCall>,
    pub(super) namespace: Arc<str>,
    pub(super) device_id: Arc<str>,
    pub(super) emitter: Emitter,
    pub(super) deadline: Option<Instant>,
    /// The largest reply to compress, or 0 for none.
    pub(super) compress_up_to: u64,
    pub(super) link: Option<Arc<StreamLink>>,
}

/// The result of polling a handler for the first time.
pub(super) enum FirstPoll {
    Ready(HandlerOutcome),
    Pending(PendingHandler),
}

impl ReadyCall {
    /// Polls the handler for the first time.
    pub(super) fn begin(self) -> FirstPoll {
        let deadline = self.enforced_deadline();
        // Drop the future inside `catch_unwind` too, because its destructor may panic.
        let begun = catch_unwind(AssertUnwindSafe(|| {
            let mut running = self.start();
            match (&mut running).now_or_never() {
                Some(ended) => FirstPoll::Ready(outcome(ended)),
                None => FirstPoll::Pending(PendingHandler::new(running, deadline)),
            }
        }));
        begun.unwrap_or_else(|panic| FirstPoll::Ready(panicked(panic.as_ref())))
    }

    /// Prepares the handler for a task, without polling it.
    pub(super) fn defer(self) -> PendingHandler {
        let deadline = self.enforced_deadline();
        PendingHandler::new(self.start(), deadline)
    }

    /// Returns the deadline at which the handler's task ends it. If the handler may open a stream,
    /// the core enforces the deadline instead.
    fn enforced_deadline(&self) -> Option<Instant> {
        self.deadline.filter(|_| self.link.is_none())
    }

    /// Creates the handler's future. No handler code runs until it is polled.
    fn start(self) -> HandlerFuture {
        let Self { handler, call, namespace, device_id, emitter, deadline, compress_up_to, link, .. } = self;
        let call = Call {
            action: call.action,
            payload: call.payload,
            content_type: call.content_type,
            metadata: call.metadata,
            request_id: call.request_id,
            group: call.group,
            caller: call.caller,
            namespace,
            device_id,
            epoch: call.epoch,
            idempotent: call.idempotent,
            deadline,
            emitter,
            link,
            max_payload: call.max_payload,
        };
        handler.start(call, compress_up_to)
    }
}

/// A handler that continues in a task.
pub(super) struct PendingHandler {
    running: HandlerFuture,
    deadline: Option<Instant>,
    stop: AbortHandle,
    registration: AbortRegistration,
}

impl PendingHandler {
    fn new(running: HandlerFuture, deadline: Option<Instant>) -> Self {
        let (stop, registration) = AbortHandle::new_pair();
        Self { running, deadline, stop, registration }
    }

    /// Returns a handle that aborts the handler.
    pub(super) fn stop_handle(&self) -> AbortHandle {
        self.stop.clone()
    }

    /// Runs the handler in a task of `runtime`, and reports its outcome through `guard`. The handler
    /// is dropped soon after the call's deadline, in case the node's `Cancel` does not arrive.
    pub(super) fn spawn(self, runtime: &Handle, guard: OutcomeGuard) {
        let Self { running, deadline, registration, .. } = self;
        let until = deadline.map_or_else(|| Instant::now() + NO_DEADLINE, |at| at + limits::DEADLINE_SLACK);
        runtime.spawn(async move {
            let mut guard = guard;
            let running = timeout_at(until, AssertUnwindSafe(running).catch_unwind());
            guard.outcome = Some(match Abortable::new(running, registration).await {
                Ok(Ok(Ok(ended))) => outcome(ended),
                Ok(Ok(Err(panic))) => panicked(panic.as_ref()),
                Ok(Err(_)) | Err(_) => HandlerOutcome::Stopped,
            });
        });
    }
}

/// The timeout for a call without a deadline: longer than any caller waits or any stream lasts, but
/// too short to overflow an `Instant`.
const NO_DEADLINE: Duration = Duration::from_secs(30 * 365 * 24 * 60 * 60);

/// Reports a handler's outcome on drop, so that it is reported even if the task is never polled.
pub(super) struct OutcomeGuard {
    pub(super) call: CallId,
    pub(super) outcome: Option<HandlerOutcome>,
    pub(super) reports: mpsc::UnboundedSender<Input>,
}

impl Drop for OutcomeGuard {
    fn drop(&mut self) {
        let outcome = self.outcome.take().unwrap_or(HandlerOutcome::Stopped);
        // The receiver is only dropped when the agent has stopped.
        let _ = self.reports.send(Input::Finished(self.call, outcome));
    }
}

fn outcome(ended: Result<Reply, HandlerError>) -> HandlerOutcome {
    match ended {
        Ok(reply) => HandlerOutcome::Reply(reply),
        Err(error) => HandlerOutcome::Failed(error),
    }
}

fn panicked(panic: &(dyn std::any::Any + Send)) -> HandlerOutcome {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("no message");
    HandlerOutcome::Failed(HandlerError::new(format!("the handler panicked: {text}")))
}
