//! Runs one attempt of a device command: records it in the registry, which counts it against
//! `max_attempts`, sends it when the scheduler releases it, enforces its timeout, and records its
//! result.
//!
//! The timeout starts when the device has a free slot and receives the call. If it expires while
//! the handler is running, the handler is not stopped. Instead, the registry counts a new attempt,
//! which keeps waiting for the reply to the same call. The time limit sent to the device therefore
//! covers all remaining attempts. The default timeout is long, and is not extended in this way.

use std::{collections::HashSet, pin::pin, sync::Arc, time::Duration};

use futures::FutureExt;
use parking_lot::Mutex;
use rollcall_registry::{
    Registrar, Registry,
    clock::unix_now,
    commands::DeviceCommandChange,
    model::{
        device_command::{DeviceCommand, DeviceCommandRequest, DeviceCommandState},
        ids::{AttemptId, DeviceCommandId, Epoch, UnixMillis},
    },
};
use rollcall_router::{Call, CallMetadata, Failure, HandlerStart, Outcome, Reason, Reply, Router, Stage};
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, sleep_until},
};
use tokio_util::sync::CancellationToken;

use super::{
    change_writer::ChangeWriter,
    context::is_mine,
    gates::{Gates, Stake},
    repeat,
    request::MAX_TIMEOUT,
    scheduler::End,
    stored_result,
};
use crate::{
    calls::{
        CallRecorder,
        policy::{AdmittedCommand, Policies, command_call, sender_address},
    },
    config::CallLimits,
    limits::{COMMAND_RETRY, MAX_COMMAND_RETRY},
    telemetry::Caller,
};

/// The backoff after an attempt that the device definitely did not execute.
const NOT_EXECUTED_RETRY: Duration = Duration::from_millis(500);

/// The progress that an attempt reports before it ends.
#[derive(Debug, Clone, Copy)]
pub(super) enum Progress {
    /// The handler has started.
    Started,
    /// The command has its final result.
    Replied,
}

/// An attempt's channels to the task that owns the scheduler.
pub(super) struct Controls {
    /// Receives a value when the attempt may be sent, and closes when it is withdrawn.
    pub(super) released: oneshot::Receiver<()>,
    pub(super) cancelled: CancellationToken,
    /// Cancelled when the command must not start any more, for example because a new rule denies it.
    /// This ends the attempt only if the command has not been sent yet.
    pub(super) denied: CancellationToken,
    pub(super) progress: mpsc::UnboundedSender<(Arc<DeviceCommand>, Progress)>,
}

/// The shared dependencies of all attempts.
pub(super) struct Attempts {
    pub(super) cluster: Registry,
    pub(super) router: Router<Registry>,
    pub(super) policies: Policies,
    pub(super) limits: CallLimits,
    pub(super) recorder: CallRecorder,
    pub(super) writer: ChangeWriter,
    pub(super) gates: Arc<Gates>,
    /// Commands that may have been sent and whose end is not recorded: those in flight, and those
    /// whose task panicked.
    pub(super) sent: Mutex<HashSet<DeviceCommandId>>,
}

/// An attempt that the registry has counted.
#[derive(Debug, Clone, Copy)]
struct Counted {
    id: AttemptId,
    /// 1 for the first attempt.
    number: u32,
}

impl Attempts {
    /// Runs an attempt on the session `epoch`, and returns once the registry has recorded its end.
    pub(super) async fn run(
        &self,
        command: &Arc<DeviceCommand>,
        epoch: Epoch,
        permit: AdmittedCommand,
        controls: Controls,
    ) -> End {
        let Controls { released, cancelled, denied, progress } = controls;
        if let Some(lost) = command.pending_attempt().filter(|attempt| is_mine(&self.cluster, attempt)) {
            return self.end_lost(command, lost.id).await;
        }
        let session = self.cluster.view().device(&command.device_key()).and_then(|device| device.session);
        let Some(session) = session.filter(|session| session.epoch == epoch) else {
            return End::Retry(NOT_EXECUTED_RETRY);
        };
        let is_only_chance = command.attempts == 0 && !command.request.is_idempotent();
        let stake = if is_only_chance { Stake::OnlyChance } else { Stake::Attempt };
        if !self.gates.pass(session.instance, stake).await {
            return End::Retry(Duration::ZERO);
        }
        let Some(remembers) = self.router.remembers_commands(epoch) else {
            return End::Retry(NOT_EXECUTED_RETRY);
        };
        let rollout = self.cluster.view().rollout_of(&command.request);
        let agent = remembers.then_some(session.instance);
        let Some(until) = repeat::sendable_until(command, rollout.as_deref(), agent, unix_now()) else {
            let message = "the command may have run, and sending it again could start it twice: the device has \
                 restarted, or does not remember it";
            let failure = Failure::new(Reason::DeviceLost, Outcome::Unknown, message);
            let change =
                abandon(command.id, command.last_attempt_id(), failure.on_device(command.device.clone()));
            self.write_end(command.id, change).await;
            return End::Retry(Duration::ZERO);
        };
        let Some(mut attempt) = self.count(command.id, epoch, command.last_attempt_id()).await else {
            let current = self.cluster.view().device_command(command.id);
            let is_open = current.is_some_and(|current| !current.state.has_ended());
            return if is_open { End::Retry(NOT_EXECUTED_RETRY) } else { End::Finished };
        };
        // The receiver is gone only when the node stops.
        let report = |step| drop(progress.send((Arc::clone(command), step)));
        let call = async {
            if released.await.is_err() || denied.is_cancelled() || until <= unix_now() {
                let failure = Failure::not_executed(Reason::Cancelled, "the attempt was withdrawn");
                return Err(failure.retry_after(Duration::ZERO));
            }
            self.sent.lock().insert(command.id);
            let call = CallMetadata::from(command_call(command.id, &command.request));
            let mut result =
                self.call(command, (epoch, until), &mut attempt, &denied, || report(Progress::Started)).await;
            permit.ended(&mut result);
            let caller = Caller { name: &command.request.sender, address: sender_address(&command.request) };
            self.recorder.record(&call, caller, &command.device, result.as_ref());
            result
        };
        let result = tokio::select! {
            biased;
            () = cancelled.cancelled() => {
                self.sent.lock().remove(&command.id);
                return End::Finished;
            }
            result = call => result,
        };
        let (change, end) = self.outcome(command, attempt, result);
        if end == End::Finished {
            report(Progress::Replied);
        }
        self.write_end(command.id, change).await;
        end
    }

    /// Counts an attempt before anything is sent, so that a command is never sent more often than
    /// the registry records. Returns `None` if the command must not be sent now.
    async fn count(&self, command: DeviceCommandId, epoch: Epoch, after: AttemptId) -> Option<Counted> {
        self.writer.commit_with_retries(DeviceCommandChange::Send { command, epoch, after }).await;
        let current = self.cluster.view().device_command(command)?;
        let attempt = current.last_attempt.as_ref()?;
        let is_counted =
            current.state == DeviceCommandState::Sent && attempt.epoch == epoch && attempt.id != after;
        is_counted.then_some(Counted { id: attempt.id, number: current.attempts })
    }

    /// Calls the device, unless it is still busy at `until`. Each time that the timeout expires while
    /// the handler is still running, `attempt` is replaced by the next attempt.
    async fn call(
        &self,
        command: &DeviceCommand,
        (epoch, until): (Epoch, UnixMillis),
        attempt: &mut Counted,
        denied: &CancellationToken,
        on_start: impl Fn(),
    ) -> Result<Reply, Failure> {
        let request = &command.request;
        // Clamp the timeout, because earlier versions stored it without a limit.
        let granted = request.granted_timeout().map(|timeout| timeout.min(MAX_TIMEOUT));
        let timeout = granted.unwrap_or_else(|| self.policies.default_timeout(request, &self.limits));
        let is_extended = request.timeout.is_some() || request.options.is_none();
        let mut retries_left =
            if is_extended { request.max_attempts.saturating_sub(attempt.number) } else { 0 };
        let time_limit = timeout.saturating_mul(retries_left + 1);
        let start = Arc::new(HandlerStart::with_time_limit(time_limit).marked(command.id.0));
        let instant =
            |at: UnixMillis| Instant::now() + Duration::from_millis(at.0.saturating_sub(unix_now().0));
        let expiry = instant(request.expires_at);
        let call = Box::new(Call {
            device_id: Some(command.device.clone()),
            deadline: expiry + granted.unwrap_or_default(),
            handler_start: Some(Arc::clone(&start)),
            ..command_call(command.id, request)
        });
        let mut result = pin!(self.router.invoke_session(epoch, call));
        // Until the call is sent, the timer tracks `until`.
        let mut timer = pin!(sleep_until(instant(until)));
        let mut is_sent = false;
        let mut is_running = false;
        let record_start = |attempt: AttemptId| {
            on_start();
            self.writer.note(DeviceCommandChange::Start { command: command.id, attempt });
        };
        let result = loop {
            tokio::select! {
                // Poll `start` first, because the other branches depend on the call's progress.
                biased;
                () = start.sent(), if !is_sent => {
                    is_sent = true;
                    timer.as_mut().reset(Instant::now() + timeout);
                }
                () = start.reported(), if !is_running => {
                    is_running = true;
                    record_start(attempt.id);
                }
                result = &mut result => break result,
                () = denied.cancelled(), if !is_sent => {
                    start.time_out();
                    break result.await;
                }
                () = &mut timer => {
                    if !is_running || retries_left == 0 || timer.deadline() >= expiry {
                        start.time_out();
                        break result.await;
                    }
                    retries_left -= 1;
                    let next_timeout = timer.deadline() + timeout;
                    timer.as_mut().reset(next_timeout);
                    *attempt = self.count_next(command, *attempt).await.unwrap_or(*attempt);
                }
            }
        };
        // Another thread can deliver both the report and the reply between the polls of two branches.
        if !is_running && start.reported().now_or_never().is_some() {
            record_start(attempt.id);
        }
        result
    }

    /// Ends an attempt whose handler is still running, and counts the next one. Returns `None` if
    /// the command has ended or the device has moved to another node. A reply to the call is
    /// accepted either way.
    async fn count_next(&self, command: &DeviceCommand, previous: Counted) -> Option<Counted> {
        let session = self.cluster.view().device(&command.device_key())?.session?;
        if session.node != self.cluster.node() {
            return None;
        }
        let failure = Failure::deadline(Stage::Device, Outcome::Unknown).on_device(command.device.clone());
        // The changes are written in this order, usually in one Raft entry.
        let (_, next) = tokio::join!(
            biased;
            self.writer.commit_with_retries(end_attempt(command.id, previous.id, failure)),
            self.count(command.id, session.epoch, previous.id),
        );
        self.writer.note(DeviceCommandChange::Start { command: command.id, attempt: next?.id });
        next
    }

    /// Returns the change that records the end of an attempt, and whether to retry.
    fn outcome(
        &self,
        command: &DeviceCommand,
        attempt: Counted,
        result: Result<Reply, Failure>,
    ) -> (DeviceCommandChange, End) {
        let (request, command) = (&command.request, command.id);
        let result = match result {
            Ok(reply) => {
                let cluster = self.cluster.view().cluster_id().map(|id| id.to_string()).unwrap_or_default();
                stored_result::encode_reply(reply, command, cluster)
            }
            Err(mut failure) if is_final(&failure) => {
                if failure.outcome == Outcome::NotExecuted && attempt.number > 1 {
                    // An earlier attempt may have run.
                    failure.outcome = Outcome::Unknown;
                }
                stored_result::encode_failure(failure)
            }
            Err(failure) if was_stopped(&failure) && !self.may_restart(command, request) => {
                return (abandon(command, attempt.id, failure), End::Retry(Duration::ZERO));
            }
            Err(failure) => {
                let backoff = match failure.outcome {
                    Outcome::NotExecuted => failure.retry_after.unwrap_or(NOT_EXECUTED_RETRY),
                    Outcome::Unknown | Outcome::Executed => backoff(attempt.number),
                };
                return (end_attempt(command, attempt.id, failure), End::Retry(backoff));
            }
        };
        (DeviceCommandChange::Finish { command, result }, End::Finished)
    }

    fn may_restart(&self, command: DeviceCommandId, request: &DeviceCommandRequest) -> bool {
        let view = self.cluster.view();
        view.device_command(command)
            .is_some_and(|command| command.may_restart(view.rollout_of(request).as_deref()))
    }

    /// Ends an attempt that this node began but that has no task. Either the task panicked, or the
    /// attempt was committed after the task had stopped waiting. In the second case the command was
    /// never sent, so the attempt does not count.
    async fn end_lost(&self, command: &DeviceCommand, attempt: AttemptId) -> End {
        let was_sent = self.sent.lock().contains(&command.id);
        let outcome = if was_sent { Outcome::Unknown } else { Outcome::NotExecuted };
        let failure = Failure::new(Reason::Internal, outcome, "the node has lost track of the attempt");
        let is_last = was_sent && !self.may_restart(command.id, &command.request);
        let change = if is_last { abandon } else { end_attempt };
        self.write_end(command.id, change(command.id, attempt, failure)).await;
        End::Retry(COMMAND_RETRY)
    }

    async fn write_end(&self, command: DeviceCommandId, change: DeviceCommandChange) {
        if self.writer.commit_with_retries(change).await {
            self.sent.lock().remove(&command);
        }
    }
}

fn end_attempt(command: DeviceCommandId, attempt: AttemptId, failure: Failure) -> DeviceCommandChange {
    let not_executed = failure.outcome == Outcome::NotExecuted;
    DeviceCommandChange::EndAttempt {
        command,
        attempt,
        not_executed,
        failure: stored_result::encoded(failure),
    }
}

fn abandon(command: DeviceCommandId, attempt: AttemptId, failure: Failure) -> DeviceCommandChange {
    DeviceCommandChange::Abandon { command, attempt, failure: stored_result::encoded(failure) }
}

/// Returns whether the handler may have been stopped, after which the agent would start it again.
fn was_stopped(failure: &Failure) -> bool {
    failure.outcome == Outcome::Unknown
        && matches!(failure.reason, Reason::Deadline | Reason::Cancelled | Reason::Internal)
}

/// Returns whether a failure ends the command, because the handler ran or a retry cannot succeed.
fn is_final(failure: &Failure) -> bool {
    failure.outcome == Outcome::Executed
        || failure.outcome == Outcome::NotExecuted
            && matches!(
                failure.reason,
                Reason::ActionUnknown
                    | Reason::PayloadTooLarge
                    | Reason::RequestIdConflict
                    | Reason::InvalidArgument
                    | Reason::Rejected
                    | Reason::DeviceError
            )
}

/// Returns the exponential backoff after attempt number `attempt` ended without a reply.
fn backoff(attempt: u32) -> Duration {
    COMMAND_RETRY.saturating_mul(1 << attempt.saturating_sub(1).min(16)).min(MAX_COMMAND_RETRY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_transient_failures_are_retried() {
        for outcome in Outcome::ALL {
            let lost = Failure::new(Reason::DeviceLost, outcome, "");
            assert_eq!(is_final(&lost), outcome == Outcome::Executed);
            let unknown = Failure::new(Reason::ActionUnknown, outcome, "");
            assert_eq!(is_final(&unknown), outcome != Outcome::Unknown);
        }
    }

    #[test]
    fn backoff_doubles_up_to_one_minute() {
        let seconds = |attempt| backoff(attempt).as_secs();
        assert_eq!([1, 2, 3, 6, 7, 100].map(seconds), [1, 2, 4, 32, 60, 60]);
    }
}
