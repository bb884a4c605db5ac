//! The limits stage: admission control, and accounting for admitted calls until they end.

use std::{sync::atomic::Ordering, time::Duration};

use rollcall_registry::{
    Registrar,
    model::ids::{DeviceKey, LogIndex},
    rng,
};
use tokio::time::Instant;

use super::{active_call::ActiveCall, engine::Engine};
use crate::{
    history::device_log::FailedCall,
    limits::ROUND_CALLS,
    load::{
        memory::memory_refusal,
        pressure::{Work, jittered},
    },
    model::{
        call::{Call, CallKind, Reply},
        outcome::{Failure, Outcome, Reason, Stage},
    },
};

impl<R: Registrar> Engine<R> {
    /// Admits a call and counts it as in flight.
    ///
    /// # Errors
    /// Returns `OVERLOADED` with a retry delay if the node has too many calls in flight or is
    /// shedding load.
    pub(super) fn enter(&self, active: &mut ActiveCall) -> Result<(), Failure> {
        let context = &*self.context;
        let (generation, before) = context.calls.enter();
        active.route.generation = generation;
        self.check_load(before).map_err(|failure| {
            context.metrics.shed(Work::Call);
            context.calls.leave(generation);
            context.load_monitor.call_refused();
            self.with_jitter(failure)
        })
    }

    /// Checks that the node can take another call while it has `in_flight` calls.
    pub(super) fn check_load(&self, in_flight: usize) -> Result<(), Failure> {
        let monitor = &self.context.load_monitor;
        if in_flight >= self.context.config.calls_in_flight {
            return Err(monitor.overloaded(in_flight, "too many calls are in flight on this node"));
        }
        if in_flight >= ROUND_CALLS && !self.context.round.admits(Instant::now()) {
            // The next round has room again, however many calls are in flight.
            return Err(monitor.overloaded(0, "the node receives more calls than its CPU can serve"));
        }
        if !self.context.config.memory.admits_call(0, in_flight) {
            return Err(memory_refusal());
        }
        monitor.check(Work::Call, in_flight)
    }

    /// Completes the accounting of a call and returns the result for the caller.
    pub(super) fn end(
        &self,
        active: &ActiveCall,
        result: Result<Reply, Failure>,
        now: Instant,
    ) -> Result<Reply, Failure> {
        self.end_search(active, &result);
        let Some(took) = self.leave(active, now) else {
            return result.map_err(|failure| self.with_jitter(failure));
        };
        match result {
            Ok(reply) => {
                self.context.metrics.answered(active.route.path, took);
                Ok(reply)
            }
            Err(failure) => {
                let failure = self.with_jitter(failure);
                self.failed(active, &failure, took);
                Err(failure)
            }
        }
    }

    fn failed(&self, active: &ActiveCall, failure: &Failure, took: Duration) {
        self.context.load_monitor.call_failed();
        self.context.metrics.failed(active.route.path, failure, took);
        if !failure.reason.is_about_device() {
            return;
        }
        let Some(device) = failure.device_id.as_deref().or_else(|| active.device()) else { return };
        let (call, device) = (&active.call, DeviceKey::new(&active.call.namespace, device));
        // Callers can name arbitrary devices, so log failures only for devices that exist.
        if self.registry.view().device(&device).is_some() {
            let failed = FailedCall {
                at: Instant::now(),
                group: call.group.clone(),
                action: call.action.clone(),
                request_id: call.request_id.clone(),
                took,
                failure: failure.clone(),
            };
            self.context.device_log.failed(device, failed);
        }
    }

    /// Completes the accounting of a call that its caller abandoned.
    pub(super) fn cancelled(&self, active: &ActiveCall) {
        let Some(took) = self.leave(active, Instant::now()) else { return };
        let failure = Failure::new(
            Reason::Cancelled,
            Outcome::Unknown,
            "the caller cancelled the call or disconnected",
        );
        self.failed(active, &failure, took);
    }

    /// Removes the call from the in-flight count. Returns its duration, or `None` if it is not to be
    /// counted as a call.
    fn leave(&self, active: &ActiveCall, now: Instant) -> Option<Duration> {
        self.context.calls.leave(active.route.generation);
        if active.call.kind == CallKind::StreamRequest {
            return None;
        }
        let took = now.saturating_duration_since(active.call.arrived);
        self.context.load_monitor.call_ended(took);
        Some(took)
    }

    /// Adds jitter to the failure's retry delay so that callers do not retry in lockstep, and fills
    /// in this node's name.
    fn with_jitter(&self, failure: Failure) -> Failure {
        let retry_after = failure.retry_after.map(|wait| jittered(wait, rng::random()));
        Failure { retry_after, ..failure }.on_node(self.context.config.node_name.as_str())
    }

    /// Returns `true` if the call cannot take the fast path of [`Self::start`]. That is the case if
    /// it may have to wait before or between attempts, or if it fails a precondition.
    pub(super) fn has_to_wait(&self, call: &Call, now: Instant) -> bool {
        call.idempotent
            || call.affinity_key.is_some()
            || call.among.is_some()
            || call.closed_groups.is_some()
            || !call.connect_wait.is_zero()
            || call.deadline <= now
            || call.min_index > LogIndex(0) && call.min_index > self.registry.view().applied_index()
            || self.check(&call.payload).is_err()
    }

    /// Checks the preconditions common to single calls and broadcasts.
    ///
    /// # Errors
    /// Fails if the node is shutting down or `payload` exceeds the size limit.
    pub(super) fn check(&self, payload: &[u8]) -> Result<(), Failure> {
        if self.context.stopped.load(Ordering::Relaxed) {
            return Err(Failure::not_executed(Reason::ShuttingDown, "the node is shutting down"));
        }
        let limit = self.context.config.max_payload_bytes;
        if payload.len() > limit {
            let message =
                format!("the payload of {} bytes exceeds the limit of {limit} bytes", payload.len());
            return Err(Failure::not_executed(Reason::PayloadTooLarge, message));
        }
        Ok(())
    }

    /// Waits until the local registry replica has applied `index`.
    ///
    /// # Errors
    /// Returns `DEADLINE` if that does not happen by `deadline`.
    pub(super) async fn reach(&self, index: LogIndex, deadline: Instant) -> Result<(), Failure> {
        if self.registry.view().applied_index() < index {
            let timeout = deadline.saturating_duration_since(Instant::now());
            let waited = Box::pin(self.registry.wait_applied(index, timeout)).await;
            waited.map_err(|_behind| too_late())?;
        }
        Ok(())
    }
}

/// Returns the failure for a call whose deadline passed before it could be sent.
pub(super) fn too_late() -> Failure {
    Failure::deadline(Stage::Queue, Outcome::NotExecuted)
}
