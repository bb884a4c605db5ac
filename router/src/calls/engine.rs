//! The call engine, which drives a call through its stages and from one attempt to the next.
//!
//! The methods of [`Engine`] are split across the sibling modules, one module per stage.

use std::{
    ops::Deref,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize, Ordering},
    },
};

use rollcall_registry::{
    Registrar,
    faults::{self, Failpoint},
    model::ids::Epoch,
    rng,
};
use rollcall_session::RetryBudget;
use tokio::{sync::oneshot, task::AbortHandle, time::Instant};

use super::{
    active_call::ActiveCall,
    choose::{GroupCache, Next, Saturation},
    deliver::SentAttempt,
    retry_rules::found_no_device,
};
use crate::{
    context::RouterContext,
    limits,
    links::peers::Peers,
    model::{
        call::{Call, Reply},
        delivery::{DeliveryResult, ReplyTo},
        outcome::{Failure, Outcome, Stage},
    },
    placement::nodes::WeylSequence,
    sessions::device_sessions::DeviceSessions,
};

/// State shared by all calls that enter through this node.
pub(crate) struct Engine<R> {
    pub(super) registry: Arc<R>,
    pub(super) context: Arc<RouterContext>,
    pub(super) sessions: Arc<DeviceSessions<R>>,
    pub(super) peers: Arc<Peers<R>>,
    /// Budget for retrying idempotent calls that may have executed.
    pub(super) retries: RetryBudget,
    pub(super) saturation: Saturation,
    pub(super) draws: WeylSequence,
    pub(super) next_token: AtomicU64,
    /// Number of calls waiting for a device to connect.
    pub(super) waiting: AtomicUsize,
    pub(super) broadcasts: Arc<AtomicUsize>,
    /// Each running attempt of a device command holds a clone.
    commands: Arc<()>,
    tasks: Vec<AbortHandle>,
}

impl<R> Drop for Engine<R> {
    fn drop(&mut self) {
        self.tasks.iter().for_each(AbortHandle::abort);
    }
}

impl<R: Registrar> Engine<R> {
    /// Creates an engine. `tasks` are the router's background tasks, which must outlive all calls.
    /// They are aborted when the engine is dropped.
    pub(crate) fn new(
        sessions: Arc<DeviceSessions<R>>,
        peers: Arc<Peers<R>>,
        tasks: Vec<AbortHandle>,
    ) -> Self {
        Self {
            registry: Arc::clone(&sessions.table.registry),
            context: Arc::clone(&sessions.table.context),
            sessions,
            peers,
            retries: RetryBudget::new(limits::RETRY_BUDGET, limits::RETRY_EARNS_MILLI),
            saturation: Saturation::new(),
            draws: WeylSequence::new(rng::random()),
            next_token: AtomicU64::new(rng::random()),
            waiting: AtomicUsize::new(0),
            broadcasts: Arc::default(),
            commands: Arc::default(),
            tasks,
        }
    }

    /// See [`crate::Router::invoke`].
    pub(crate) fn invoke(&self, call: Call) -> impl Future<Output = Result<Reply, Failure>> + Send {
        // Box the call outside the async block to keep the future small. Otherwise it would contain
        // the whole call, which is copied whenever a caller moves the future.
        let mut active = Box::new(ActiveCall::new(call));
        async move {
            self.enter(&mut active)?;
            Self::run(self, active, Next::Attempt).await
        }
    }

    /// See [`crate::Router::invoke_session`].
    pub(crate) async fn invoke_session(&self, epoch: Epoch, call: Box<Call>) -> Result<Reply, Failure> {
        let mut active = Box::new(ActiveCall { pinned: Some(epoch), ..ActiveCall::new(*call) });
        self.enter(&mut active)?;
        let mut guard = CallGuard { engine: self, active, ended: false };
        let result = match self.check(&guard.active.call.payload) {
            Ok(()) => self.attempts_until_timed_out(&mut guard.active, Next::Attempt).await,
            Err(failure) => Err(failure),
        };
        guard.ended = true;
        self.end(&guard.active, result, Instant::now())
    }

    /// Like [`Self::attempts`], but fails with `DEADLINE` when the caller invokes
    /// [`crate::HandlerStart::time_out`].
    async fn attempts_until_timed_out(&self, active: &mut ActiveCall, next: Next) -> Result<Reply, Failure> {
        let Some(start) = active.call.handler_start.clone() else { return self.attempts(active, next).await };
        let _counted = Arc::clone(&self.commands);
        tokio::select! {
            biased;
            result = self.attempts(active, next) => return result,
            () = start.timed_out.wait() => {}
        }
        // Leaving `select!` dropped the attempt and thereby cancelled it, so `start.sent` can no
        // longer change.
        let failure = if start.sent.is_set() {
            Failure::deadline(Stage::Device, Outcome::Unknown)
        } else {
            Failure::deadline(Stage::Queue, Outcome::NotExecuted)
        };
        Err(failure.on_device(active.device().unwrap_or_default()))
    }

    /// Refuses new calls, also those from other nodes.
    pub(crate) fn stop(&self) {
        self.context.stopped.store(true, Ordering::Relaxed);
    }

    /// Returns whether a call other than a device command is in flight. Commands outlive their node.
    pub(crate) fn has_callers(&self) -> bool {
        self.context.calls.total() >= Arc::strong_count(&self.commands)
    }

    /// Starts the first attempt of an admitted call without waiting. The result will be sent to
    /// `reply`. Calls that arrive together should share `cache`.
    ///
    /// # Errors
    /// Returns the call's next step if it has to wait first or the attempt failed immediately.
    pub(super) fn start(
        &self,
        active: &mut ActiveCall,
        reply: ReplyTo,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<SentAttempt, Next> {
        if self.has_to_wait(&active.call, now) {
            return Err(Next::Attempt);
        }
        self.send(active, reply, cache, now)
    }

    /// Drives an admitted call to completion, starting with `next` and including all waits and
    /// retries.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call on the device and completes its accounting, even if the
    /// future was never polled.
    pub(super) fn run<E>(
        engine: E,
        active: Box<ActiveCall>,
        next: Next,
    ) -> impl Future<Output = Result<Reply, Failure>> + Send
    where
        E: Deref<Target = Self> + Send + Sync,
    {
        let mut guard = CallGuard { engine, active, ended: false };
        async move {
            let result = guard.engine.wait_and_retry(&mut guard.active, next).await;
            guard.ended = true;
            guard.engine.end(&guard.active, result, Instant::now())
        }
    }

    /// Makes attempts, starting with `next`, until one succeeds or a failure is final.
    pub(super) async fn attempts(&self, active: &mut ActiveCall, mut next: Next) -> Result<Reply, Failure> {
        loop {
            next = match next {
                Next::Attempt => match self.attempt(active).await {
                    Ok(reply) => return Ok(reply),
                    Err(next) => next,
                },
                Next::AwaitMove(target, refused) => Box::pin(self.await_move(active, target, *refused)).await,
                Next::AwaitSubscription => {
                    Box::pin(self.await_subscription(active)).await?;
                    Next::Attempt
                }
                Next::End(failure) => return Err(*failure),
            };
        }
    }

    async fn attempt(&self, active: &mut ActiveCall) -> Result<Reply, Next> {
        let (sender, answer) = oneshot::channel();
        let mut cache = GroupCache::default();
        let mut sent = self.send(active, ReplyTo::Caller(sender), &mut cache, Instant::now())?;
        let answer = sent.answer(answer, active.route.began, active.call.deadline).await;
        self.receive(active, &mut sent, answer, Instant::now())
    }

    /// Runs the choose and deliver stages for one attempt, without waiting.
    fn send(
        &self,
        active: &mut ActiveCall,
        reply: ReplyTo,
        cache: &mut GroupCache,
        now: Instant,
    ) -> Result<SentAttempt, Next> {
        let target = self.choose(active, cache, now)?;
        self.deliver(active, target, reply).map_err(|failure| self.after_failure(active, target, failure))
    }

    /// Processes the result of an attempt. Returns the caller's reply, or the next step after a
    /// failure.
    pub(super) fn receive(
        &self,
        active: &mut ActiveCall,
        sent: &mut SentAttempt,
        answer: DeliveryResult,
        now: Instant,
    ) -> Result<Reply, Next> {
        let reply = self.reply(active, sent, answer, now);
        reply.map_err(|failure| self.after_failure(active, sent.target, failure))
    }

    /// Ends a call for which no further attempt is possible.
    pub(super) fn give_up(&self, call: &Call, failure: Failure) -> Next {
        Next::End(Box::new(self.final_failure(call, failure)))
    }

    /// Returns the failure that the caller receives if `failure` ends the call.
    pub(crate) fn final_failure(&self, call: &Call, failure: Failure) -> Failure {
        // If the device is missing because most devices of its site disconnected together, report
        // `SITE_LOST` instead.
        if found_no_device(&failure) { self.sessions.table.sum_up_site(call, failure) } else { failure }
    }
}

/// Completes the accounting of a call whose future is dropped before it finishes.
struct CallGuard<E: Deref<Target: Accounting>> {
    engine: E,
    active: Box<ActiveCall>,
    ended: bool,
}

impl<E: Deref<Target: Accounting>> Drop for CallGuard<E> {
    fn drop(&mut self) {
        if !self.ended && !faults::is_on(Failpoint::PendingLeaked) {
            self.engine.end_cancelled(&self.active);
        }
    }
}

/// Lets [`CallGuard`] use an engine without naming its registrar type.
trait Accounting {
    fn end_cancelled(&self, active: &ActiveCall);
}

impl<R: Registrar> Accounting for Engine<R> {
    fn end_cancelled(&self, active: &ActiveCall) {
        self.cancelled(active);
    }
}
