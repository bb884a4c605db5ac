//! The task that drives one connection together with its *inline* streams.
//!
//! By default, hyper spawns a task for each HTTP/2 stream. Calls that arrive in one packet would
//! then be handled on several threads and reach their device in several packets, as would their
//! replies. This task polls selected streams itself. In one turn it reads the available requests,
//! polls those streams, and sends all their output together.
//!
//! Only methods that never occupy their thread for long may run inline.
//!
//! With 256 unary calls in flight, this task saves no instructions, but reduces a node's write
//! system calls from 0.6 to 0.2 per call.

use std::{
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU8, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::{
    FutureExt, StreamExt,
    future::{BoxFuture, CatchUnwind, Fuse, poll_fn},
    stream::FuturesUnordered,
    task::AtomicWaker,
};
use parking_lot::Mutex;
use tokio::{io::AsyncWrite, runtime::Handle, task::coop};
use tower::BoxError;

use super::batched_writes::BatchedWrites;
use crate::limits::TURN_ROUNDS;

/// A stream that runs inline. A panic ends only this stream, as it would in a separate task. That
/// includes a panic in its destructor, because `Fuse` drops the future within the final poll.
type InlineStream = CatchUnwind<AssertUnwindSafe<Fuse<BoxFuture<'static, ()>>>>;

/// State bit: hyper's connection future needs polling.
const CONNECTION: u8 = 1;
/// State bit: the inline streams need polling.
const STREAMS: u8 = 2;
/// State bit: the task is running, and will check the other bits without being woken.
const RUNNING: u8 = 4;

/// The executor with which hyper starts the streams of one connection. Cheap to clone.
#[derive(Clone, Default)]
pub(super) struct StreamExecutor(Arc<Shared>);

#[derive(Default)]
struct Shared {
    bits: AtomicU8,
    task: AtomicWaker,
    is_next_inline: AtomicBool,
    /// The inline streams that hyper started during its current poll.
    begun: Mutex<Vec<InlineStream>>,
    /// The runtime of the other streams, if it is not the current one.
    runtime: OnceLock<Handle>,
}

impl Shared {
    /// Clears a bit. Returns whether it was set.
    fn take(&self, bit: u8) -> bool {
        self.bits.fetch_and(!bit, Ordering::AcqRel) & bit != 0
    }
}

impl StreamExecutor {
    /// Sets whether the next stream runs inline. The executor cannot see requests, so the service
    /// sets this just before hyper calls the executor. The only future that can be spawned in
    /// between, a `CONNECT` tunnel, may run either inline or in its own task.
    pub(super) fn set_next_inline(&self, is_inline: bool) {
        self.0.is_next_inline.store(is_inline, Ordering::Relaxed);
    }

    /// Makes all further streams that are not inline run on `runtime`.
    pub(super) fn move_to(&self, runtime: &Handle) {
        self.0.runtime.get_or_init(|| runtime.clone());
    }

    /// Returns the runtime that was passed to [`Self::move_to`].
    pub(super) fn runtime(&self) -> Option<&Handle> {
        self.0.runtime.get()
    }

    /// Schedules hyper's connection future to be polled.
    pub(super) fn wake_connection(&self) {
        self.waker(CONNECTION).wake();
    }

    fn waker(&self, bit: u8) -> Waker {
        Arc::new(BitWaker { shared: Arc::clone(&self.0), bit }).into()
    }
}

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for StreamExecutor {
    fn execute(&self, stream: F) {
        if self.0.is_next_inline.swap(false, Ordering::Relaxed) {
            self.0.begun.lock().push(AssertUnwindSafe(stream.boxed().fuse()).catch_unwind());
        } else if let Some(runtime) = self.runtime() {
            runtime.spawn(stream);
        } else {
            tokio::spawn(stream);
        }
    }
}

/// Wakes one part of the task (the connection or its inline streams) by setting its state bit, and
/// wakes the task itself only if it is not running. The parts wake each other constantly, and Tokio
/// would wake another worker thread each time the task woke itself.
struct BitWaker {
    shared: Arc<Shared>,
    bit: u8,
}

impl Wake for BitWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.shared.bits.fetch_or(self.bit, Ordering::AcqRel) & RUNNING == 0 {
            self.shared.task.wake();
        }
    }
}

/// A future that resolves once the connection and all its inline streams have ended.
pub(super) struct ConnectionTask<C, T> {
    /// hyper's connection future and its socket, or `None` once the connection has ended.
    connection: Option<(Pin<Box<C>>, BatchedWrites<T>)>,
    connection_waker: Waker,
    streams: FuturesUnordered<InlineStream>,
    streams_waker: Waker,
    shared: Arc<Shared>,
}

impl<C, T> ConnectionTask<C, T>
where
    C: Future<Output = Result<(), BoxError>>,
    T: AsyncWrite + Unpin,
{
    /// Wraps a `connection` that hyper serves over `io` with `executor`.
    pub(super) fn new(connection: C, io: BatchedWrites<T>, executor: StreamExecutor) -> Self {
        executor.0.bits.store(CONNECTION, Ordering::Release);
        Self {
            connection: Some((Box::pin(connection), io)),
            connection_waker: executor.waker(CONNECTION),
            streams: FuturesUnordered::new(),
            streams_waker: executor.waker(STREAMS),
            shared: executor.0,
        }
    }

    /// Returns hyper's connection future, unless it has ended, and schedules it to be polled again.
    pub(super) fn connection(&mut self) -> Option<Pin<&mut C>> {
        self.connection_waker.wake_by_ref();
        self.connection.as_mut().map(|(connection, _)| connection.as_mut())
    }

    fn poll_connection(&mut self) {
        let Some((connection, _)) = self.connection.as_mut().filter(|_| self.shared.take(CONNECTION)) else {
            return;
        };
        let polled = connection.as_mut().poll(&mut Context::from_waker(&self.connection_waker));
        let begun = std::mem::take(&mut *self.shared.begun.lock());
        if !begun.is_empty() {
            self.streams.extend(begun);
            self.streams_waker.wake_by_ref();
        }
        if let Poll::Ready(result) = polled {
            self.send();
            self.end(result);
        }
    }

    /// Polls the inline streams, and returns whether it did.
    ///
    /// If the connection has used up Tokio's cooperative budget, the streams are polled first the
    /// next time that the task runs, before Tokio's deferred wakeup of the connection. Otherwise, a
    /// client that sends faster than the node reads would starve its own replies.
    fn poll_streams(&mut self) -> bool {
        if !coop::has_budget_remaining() || !self.shared.take(STREAMS) {
            return false;
        }
        let mut cx = Context::from_waker(&self.streams_waker);
        while let Poll::Ready(Some(_ended)) = self.streams.poll_next_unpin(&mut cx) {
            // Tokio's cooperative budget is exhausted, so poll the remaining streams later.
            if !coop::has_budget_remaining() {
                self.streams_waker.wake_by_ref();
                break;
            }
        }
        true
    }

    /// Sends the buffered output, regardless of Tokio's cooperative budget.
    fn send(&mut self) {
        let Some((_, io)) = &self.connection else { return };
        let sending = pin!(coop::unconstrained(poll_fn(|cx| io.poll_send(cx))));
        if let Poll::Ready(Err(error)) = sending.poll(&mut Context::from_waker(&self.connection_waker)) {
            self.end(Err(error.into()));
        }
    }

    /// Closes the connection. Its streams detect this and end by themselves.
    fn end(&mut self, result: Result<(), BoxError>) {
        if let (Some(_closed), Err(error)) = (self.connection.take(), result) {
            tracing::debug!(%error, "connection failed");
        }
    }
}

impl<C, T> Future for ConnectionTask<C, T>
where
    C: Future<Output = Result<(), BoxError>>,
    T: AsyncWrite + Unpin,
{
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        self.shared.task.register(cx.waker());
        self.shared.bits.fetch_or(RUNNING, Ordering::AcqRel);
        self.poll_connection();
        for _ in 0..TURN_ROUNDS {
            if !self.poll_streams() {
                break;
            }
            self.poll_connection();
        }
        self.send();
        if self.connection.is_none() && self.streams.is_empty() {
            return Poll::Ready(());
        }
        let wanted = if self.connection.is_some() { CONNECTION | STREAMS } else { STREAMS };
        if self.shared.bits.fetch_and(!RUNNING, Ordering::AcqRel) & wanted != 0 {
            cx.waker().wake_by_ref();
        }
        Poll::Pending
    }
}

#[cfg(test)]
mod tests;
