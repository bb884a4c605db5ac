//! Decides where handlers run, and tracks how to stop them.
//!
//! Most handlers reply without awaiting anything, so the worker polls each one once in its own task
//! and spawns a task only for a handler that is still pending. A handler is *offloaded*, which
//! means that it gets a task before its first poll, if handlers have a dedicated runtime or if
//! recent ones were slow: either their average poll was long, or the watchdog thread (see `watch`)
//! found one blocking its thread.

use std::{
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::future::AbortHandle;
use hashbrown::{HashMap, HashSet};
use tokio::{runtime::Handle, sync::mpsc};

use super::begin::{FirstPoll, OutcomeGuard, PendingHandler, ReadyCall};
use crate::{
    core::{CallId, HandlerOutcome, Input},
    limits,
    streaming::StreamLink,
};

/// The running handlers of a worker.
pub(super) struct HandlerTable {
    runtime: Handle,
    /// True if `runtime` is not the worker's. All handlers are offloaded then.
    has_own_runtime: bool,
    /// The number of upcoming handlers to offload.
    offloaded_next: u32,
    /// The moving average duration of first polls in the worker's task.
    average_poll: Duration,
    /// Handlers that have no task yet. `flush` spawns them at the end of the worker's current poll,
    /// so there is at most one per frame handled in that poll.
    unspawned: Vec<(CallId, PendingHandler)>,
    /// True if `unspawned` has a handler that may block the worker's thread.
    may_block: bool,
    pending: HashMap<CallId, AbortHandle>,
    /// Calls that were cancelled while their first poll was blocking a task that the watchdog has
    /// since replaced.
    stop_requested: HashSet<CallId>,
    /// The links of the running handlers that may stream.
    links: HashMap<CallId, Arc<StreamLink>>,
    reporter: mpsc::UnboundedSender<Input>,
    /// Holds one outcome per call and a few reports per stream, so the devices' capacity bounds it.
    reports: mpsc::UnboundedReceiver<Input>,
}

impl HandlerTable {
    /// Creates a table. If `runtime` is set, all handlers run on it.
    pub(super) fn new(runtime: Option<Handle>) -> Self {
        let (reporter, reports) = mpsc::unbounded_channel();
        Self {
            has_own_runtime: runtime.is_some(),
            runtime: runtime.unwrap_or_else(Handle::current),
            offloaded_next: 0,
            average_poll: Duration::ZERO,
            unspawned: Vec::new(),
            may_block: false,
            pending: HashMap::new(),
            stop_requested: HashSet::new(),
            links: HashMap::new(),
            reporter,
            reports,
        }
    }

    /// Offloads the next `HANDLERS_APART` handlers, because slow handlers tend to come in bursts.
    pub(super) fn offload_next(&mut self) {
        self.offloaded_next = limits::HANDLERS_APART;
    }

    /// Records the duration of a handler's first poll. A single slow poll does not trigger
    /// offloading, because the thread may only have been preempted.
    pub(super) fn record_poll(&mut self, time: Duration) {
        self.average_poll = (self.average_poll * 15 + time.min(8 * limits::LONG_HANDLER)) / 16;
        if self.average_poll > limits::LONG_HANDLER {
            self.average_poll = Duration::ZERO;
            self.offload_next();
        }
    }

    /// Offloads the handler of `call`, or returns the call if the worker is to poll it.
    pub(super) fn start(&mut self, call: ReadyCall) -> Option<ReadyCall> {
        // A streaming handler reports through `reports`, and its outcome must not overtake its output.
        if !self.has_own_runtime && self.offloaded_next == 0 && call.link.is_none() {
            return Some(call);
        }
        self.offloaded_next = self.offloaded_next.saturating_sub(1);
        self.may_block = !self.has_own_runtime;
        self.add_pending(call.id, call.defer());
        None
    }

    /// Spawns a task for each new handler. Call this only at the end of the worker's poll. Tokio
    /// puts the newest task in the thread's LIFO slot, which other threads cannot steal from, so
    /// the task would be stuck if another handler then blocked this thread.
    ///
    /// The newest task runs next on this thread. If it blocked while the other threads were parked,
    /// no thread would poll for I/O. The worker therefore reschedules itself, which makes tokio
    /// wake another thread.
    pub(super) fn flush(&mut self, cx: &Context<'_>) {
        for (call, handler) in self.unspawned.drain(..) {
            handler
                .spawn(&self.runtime, OutcomeGuard { call, outcome: None, reports: self.reporter.clone() });
        }
        if std::mem::take(&mut self.may_block) {
            cx.waker().wake_by_ref();
        }
    }

    /// Records the result of a first poll by the worker. Returns the outcome if the handler has ended.
    pub(super) fn begun(&mut self, call: CallId, begun: FirstPoll) -> Option<HandlerOutcome> {
        match begun {
            FirstPoll::Ready(outcome) => {
                self.stop_requested.remove(&call);
                Some(outcome)
            }
            FirstPoll::Pending(handler) => {
                self.add_pending(call, handler);
                None
            }
        }
    }

    /// Polls for the next report of a handler: the output of a stream, or its end in a task.
    pub(super) fn poll_report(&mut self, cx: &mut Context<'_>) -> Poll<Input> {
        // Never `None`: `reporter` keeps the channel open.
        let Some(report) = ready!(self.reports.poll_recv(cx)) else { return Poll::Pending };
        if let Input::Finished(call, _) = report {
            self.pending.remove(&call);
            if let Some(link) = self.links.remove(&call) {
                link.close();
            }
        }
        Poll::Ready(report)
    }

    /// Creates the link for a handler that may stream.
    pub(super) fn new_link(&mut self, call: CallId) -> Arc<StreamLink> {
        let link = StreamLink::new(call, self.reporter.clone());
        self.links.insert(call, Arc::clone(&link));
        link
    }

    /// Returns the link of a streaming handler, unless it has ended.
    pub(super) fn link(&self, call: CallId) -> Option<&StreamLink> {
        self.links.get(&call).map(Arc::as_ref)
    }

    /// Asks a handler to stop. Its outcome is still reported.
    pub(super) fn stop(&mut self, call: CallId) {
        match self.pending.get(&call) {
            Some(handler) => handler.abort(),
            None => {
                self.stop_requested.insert(call);
            }
        }
    }

    fn add_pending(&mut self, call: CallId, handler: PendingHandler) {
        let stop = handler.stop_handle();
        if self.stop_requested.remove(&call) {
            stop.abort();
        }
        self.pending.insert(call, stop);
        self.unspawned.push((call, handler));
    }
}

impl Drop for HandlerTable {
    /// Stops all handlers.
    fn drop(&mut self) {
        self.pending.values().for_each(AbortHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Waker};

    use super::*;
    use crate::{
        call::{Call, Reply},
        event::Emitter,
        handler::Handler,
    };

    /// Starts `handler` in a table that offloads it.
    fn start(table: &mut HandlerTable, id: u64, handler: impl Handler) {
        let call = ReadyCall {
            id: CallId(id),
            handler: Arc::new(handler),
            call: Box::default(),
            namespace: "default".into(),
            device_id: "d".into(),
            emitter: Emitter::disconnected(),
            deadline: None,
            compress_up_to: 0,
            link: None,
        };
        assert!(table.start(call).is_none());
    }

    async fn ended(table: &mut HandlerTable) -> (u64, HandlerOutcome) {
        table.flush(&Context::from_waker(Waker::noop()));
        let next = tokio::time::timeout(Duration::from_secs(60), poll_fn(|cx| table.poll_report(cx)));
        let report = next.await.expect("timed out waiting for a handler to end");
        let Input::Finished(CallId(id), outcome) = report else { panic!("unexpected report {report:?}") };
        (id, outcome)
    }

    #[tokio::test]
    async fn pending_handler_can_be_stopped_and_panic_fails_call() {
        let mut table = HandlerTable::new(Some(Handle::current()));
        start(&mut table, 1, |_| std::future::pending());
        start(&mut table, 2, |call: Call| async move {
            assert!(call.deadline.is_some(), "broken");
            Ok(Reply::default())
        });
        let (id, outcome) = ended(&mut table).await;
        assert!(
            matches!(outcome, HandlerOutcome::Failed(error) if id == 2 && error.message().ends_with("broken"))
        );
        table.stop(CallId(1));
        assert!(matches!(ended(&mut table).await, (1, HandlerOutcome::Stopped)));
    }

    #[tokio::test]
    async fn call_stopped_before_first_poll_never_runs() {
        let mut table = HandlerTable::new(Some(Handle::current()));
        start(&mut table, 1, |_| async { Ok(Reply::default()) });
        table.stop(CallId(1));
        assert!(matches!(ended(&mut table).await, (1, HandlerOutcome::Stopped)));
    }

    #[tokio::test]
    async fn calls_are_stopped_after_runtime_shutdown() {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .build()
            .expect("failed to build the runtime");
        let mut table = HandlerTable::new(Some(runtime.handle().clone()));
        std::thread::spawn(move || drop(runtime)).join().expect("runtime shutdown should not panic");
        start(&mut table, 1, |_| async { Ok(Reply::default()) });
        assert!(matches!(ended(&mut table).await, (1, HandlerOutcome::Stopped)));
    }
}
