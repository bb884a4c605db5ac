//! Deduplicates idempotent calls on their holder.
//!
//! Calls to the same device with the same request ID share one execution, and its result is stored
//! for later retries. [`IdempotencyTable`] implements the bookkeeping, and this module connects it
//! to sessions and callers.

use std::sync::Arc;

use compact_str::CompactString;
use hashbrown::HashMap;
use parking_lot::Mutex;
use rollcall_registry::model::ids::DeviceKey;
use rollcall_session::{Begun, Bounds, Ending, ExecutionId, IdempotencyTable, Left, Refusal, WaiterId};
use rollcall_transport::MemoryBudget;
use tokio::time::Instant;

use crate::{
    limits,
    model::{
        delivery::{DeliveryResult, DeviceTimings, IdempotencyKey, ReplyTo, ResultSink},
        outcome::{Failure, Outcome, Reason, Stage},
    },
    sessions::{
        failures::{CancelReason, given_up},
        ticket::SessionCall,
    },
};

/// Estimated memory used by a stored result in addition to its payload, for keys and table entries.
const OVERHEAD_BYTES: u64 = 512;

/// The key under which calls are deduplicated.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct RunKey {
    device: DeviceKey,
    request_id: CompactString,
}

/// The running and recently completed idempotent calls to local devices.
pub(crate) struct IdempotentCalls {
    state: Mutex<State>,
    memory: MemoryBudget,
}

struct State {
    table: IdempotencyTable<Arc<RunKey>, ReplyTo, DeliveryResult, SessionCall, Instant>,
    /// The waiters of executions that are being cancelled, until the session reports the outcome.
    /// These executions have left `table`, so that a retry cannot join one and share its
    /// cancellation.
    cancelling: HashMap<ExecutionId, Vec<(WaiterId, ReplyTo)>>,
}

/// How an idempotent call proceeds.
pub(crate) enum IdempotentStart {
    /// Deliver the call with the given `ReplyTo`, which distributes the result to all waiters.
    Execute(Waiter, ReplyTo),
    /// The call has joined an execution that is already running.
    Joined(Waiter),
    /// The stored result has been sent to the caller.
    Answered,
    /// The call was refused.
    Refused(ReplyTo, Failure),
}

impl IdempotentCalls {
    pub(crate) fn new(memory: MemoryBudget) -> Arc<Self> {
        let bounds = Bounds {
            bytes: limits::IDEMPOTENT_REPLY_BYTES.min(memory.limit() / 8),
            names: limits::IDEMPOTENT_CALLS,
            age: limits::IDEMPOTENT_FOR,
            waiters: limits::JOINED_CALLS,
        };
        let state = State { table: IdempotencyTable::new(bounds), cancelling: HashMap::new() };
        Arc::new(Self { state: Mutex::new(state), memory })
    }

    /// Starts or joins the execution of an idempotent call to `device`.
    pub(crate) fn enter(
        self: &Arc<Self>,
        device: &DeviceKey,
        name: &IdempotencyKey,
        reply: ReplyTo,
    ) -> IdempotentStart {
        let start = reply.start().cloned();
        let key = Arc::new(RunKey { device: device.clone(), request_id: name.request_id.clone() });
        let begun = self.state.lock().table.begin(Arc::clone(&key), name.digest, reply, Instant::now());
        let waiter = |run, id| Waiter { runs: Arc::clone(self), key: Arc::clone(&key), run, id };
        match begun {
            Begun::Execute(run, id) => {
                let execution = Execution { runs: Arc::clone(self), key: Arc::clone(&key), run };
                let reply = ReplyTo::Sink(Arc::new(execution), 0).with_start(start.as_ref());
                IdempotentStart::Execute(waiter(run, id), reply)
            }
            Begun::Joined(run, id) => IdempotentStart::Joined(waiter(run, id)),
            Begun::Replay(reply, answer) => {
                reply.send(replayed(answer));
                IdempotentStart::Answered
            }
            Begun::Refused(reply, refusal) => {
                IdempotentStart::Refused(reply, refused(refusal).on_device(device.device.clone()))
            }
        }
    }

    /// Returns the number of running executions.
    pub(crate) fn running(&self) -> usize {
        let state = self.state.lock();
        state.table.running() + state.cancelling.len()
    }

    /// Evicts stored results that have expired.
    pub(crate) fn expire(&self) {
        self.state.lock().table.expire(Instant::now());
    }

    fn end(
        &self,
        key: &Arc<RunKey>,
        run: ExecutionId,
        ending: Ending<DeliveryResult>,
    ) -> Vec<(WaiterId, ReplyTo)> {
        let mut state = self.state.lock();
        state.cancelling.remove(&run).unwrap_or_else(|| state.table.finish(key, run, ending, Instant::now()))
    }
}

/// Receives the result of an execution, stores it, and sends it to all waiters.
struct Execution {
    runs: Arc<IdempotentCalls>,
    key: Arc<RunKey>,
    run: ExecutionId,
}

impl ResultSink for Execution {
    fn answer(&self, _: u64, answer: DeliveryResult) {
        let ending = match &answer {
            Ok(reply) => {
                let mut stored = reply.clone().compact();
                stored.payload = stored.payload.map(|part| self.runs.memory.hold(part));
                Ending::Executed(Ok(stored), reply.payload.len() + OVERHEAD_BYTES)
            }
            Err(failure) if failure.outcome == Outcome::Executed => {
                Ending::Executed(answer.clone(), failure.message.len() as u64 + OVERHEAD_BYTES)
            }
            Err(_) => Ending::Void,
        };
        for (_, reply) in self.runs.end(&self.key, self.run, ending) {
            reply.send(answer.clone());
        }
    }
}

impl Drop for Execution {
    fn drop(&mut self) {
        // Fail the waiters if the execution is dropped without a result. After a result, no waiters
        // remain and this does nothing.
        for (_, reply) in self.runs.end(&self.key, self.run, Ending::Void) {
            reply.send(Err(Failure::new(
                Reason::Internal,
                Outcome::Unknown,
                "the call's result was lost inside the node",
            )));
        }
    }
}

/// One caller's handle to a shared execution.
#[derive(Clone)]
pub(crate) struct Waiter {
    runs: Arc<IdempotentCalls>,
    key: Arc<RunKey>,
    run: ExecutionId,
    id: WaiterId,
}

impl Waiter {
    /// Records the session's handle for the execution so that it can be cancelled.
    pub(crate) fn started(&self, call: SessionCall) {
        self.runs.state.lock().table.started(&self.key, self.run, call);
    }

    /// Returns the session's handle for the execution while it is running.
    pub(crate) fn execution(&self) -> Option<SessionCall> {
        self.runs.state.lock().table.handle(&self.key, self.run).cloned()
    }

    /// Aborts an execution that the session refused. Callers that have joined in the meantime
    /// receive `failure`. Returns this waiter's own `ReplyTo`, unless it was already used.
    pub(crate) fn not_started(&self, execution: ReplyTo, failure: &Failure) -> Option<ReplyTo> {
        let mut first = None;
        for (id, reply) in self.runs.end(&self.key, self.run, Ending::Void) {
            if id == self.id {
                first = Some(reply);
            } else {
                reply.send(Err(failure.clone()));
            }
        }
        // Drop `execution` only after removing the waiters. Otherwise its `Drop` would fail them
        // with `INTERNAL`.
        drop(execution);
        first
    }

    /// Removes this waiter, and cancels the execution if no other waiter remains. With
    /// [`CancelReason::Lost`] the execution continues, because the caller may retry through another
    /// node.
    pub(crate) fn cancel(&self, why: CancelReason) {
        if why == CancelReason::Lost {
            return drop(self.runs.state.lock().table.vanish(&self.key, self.run, self.id));
        }
        let left = {
            let mut state = self.runs.state.lock();
            let left = state.table.leave(&self.key, self.run, self.id);
            if matches!(left, Left::Last(_)) {
                let waiters = state.table.finish(&self.key, self.run, Ending::Void, Instant::now());
                state.cancelling.insert(self.run, waiters);
            }
            left
        };
        match left {
            Left::Over => {}
            Left::Others(reply) => {
                reply
                    .send(Err(given_up(why, Stage::Device, Outcome::Unknown)
                        .on_device(self.key.device.device.clone())))
            }
            // This is the only waiter, so cancel the call. The session then sends the failure to
            // this waiter.
            Left::Last(call) => call.into_iter().for_each(|call| call.cancel(why)),
        }
    }
}

/// Prepares a stored result for a retry by zeroing its timings.
fn replayed(answer: DeliveryResult) -> DeliveryResult {
    answer.map(|mut reply| {
        reply.timings = DeviceTimings::default();
        reply
    })
}

fn refused(refusal: Refusal) -> Failure {
    match refusal {
        Refusal::Conflict => Failure::not_executed(
            Reason::RequestIdConflict,
            "the request ID was already used for this device with a different action or payload",
        ),
        Refusal::Lost => Failure::new(
            Reason::ReplyLost,
            Outcome::Executed,
            "the call was already executed, but its stored reply has been evicted",
        ),
        Refusal::Crowded => Failure::not_executed(
            Reason::Overloaded,
            "too many calls with this request ID are waiting for the same execution",
        ),
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot::{self, error::TryRecvError};

    use super::*;

    fn execute(calls: &Arc<IdempotentCalls>) -> (Waiter, ReplyTo, oneshot::Receiver<DeliveryResult>) {
        let (reply, result) = oneshot::channel();
        let name = IdempotencyKey::new("r", "a", std::iter::empty());
        match calls.enter(&DeviceKey::new("", "d"), &name, ReplyTo::Caller(reply)) {
            IdempotentStart::Execute(waiter, execution) => (waiter, execution, result),
            _ => panic!("the call should start a new execution"),
        }
    }

    #[test]
    fn retry_does_not_join_execution_that_is_being_cancelled() {
        let calls = IdempotentCalls::new(Default::default());
        let (first, cancelled, mut first_result) = execute(&calls);
        first.cancel(CancelReason::Cancelled);
        // The retry arrives before the session has carried out the cancellation.
        let (_retry, running, mut retry_result) = execute(&calls);
        cancelled.send(Err(given_up(CancelReason::Cancelled, Stage::Device, Outcome::NotExecuted)));

        let failure = first_result.try_recv().unwrap().unwrap_err();
        assert_eq!((failure.reason, failure.outcome), (Reason::Cancelled, Outcome::NotExecuted));
        assert_eq!(retry_result.try_recv().err(), Some(TryRecvError::Empty));
        assert_eq!(calls.running(), 1);
        drop(running);
        assert_eq!(calls.running(), 0);
    }
}
