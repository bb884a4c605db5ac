//! The rollout methods of `rollcall.v1.CommandService`.
//!
//! They are exempt from load shedding, because a bad rollout may be the cause of the overload.

use std::{sync::Arc, time::Duration};

use rollcall_proto::api::{
    self, CancelRolloutRequest, CancelRolloutResponse, GetRolloutRequest, GetRolloutResponse,
    ListRolloutsRequest, ListRolloutsResponse, ResumeRolloutRequest, ResumeRolloutResponse,
    RolloutPauseReason, RolloutState, StartRolloutRequest, StartRolloutResponse,
};
use rollcall_registry::{
    AdminError, Registrar,
    clock::unix_now,
    commands::RolloutChange,
    model::{
        device_command::{
            DeviceCommandRequest,
            rollout::{MILLION, Rollout, RolloutStatus},
        },
        ids::{RolloutId, UnixMillis},
    },
    view::DeviceCommandFilter,
};
use tokio::time::{Instant, sleep};
use tonic::{Request, Status};

use super::{
    convert::{may_send, time},
    service::{CommandApi, asked, duration, filter},
};
use crate::{
    access::{CallScope, Identity, Verb},
    api::{
        error::{Refusal, status::kind},
        grpc::consistency::{catch_up, fresh},
    },
    calls::InvalidField,
    device_commands::{Cancellation, Handlers, RolloutRequest},
    limits::ROLLOUT_CHANGE_WAIT,
};

/// The interval at which `GetRollout` checks for a change. It also limits the rate of a client's requests
/// while a large rollout changes constantly.
const POLL: Duration = Duration::from_millis(100);
const LOST_DEVICES_SHOWN: usize = 5;

impl CommandApi {
    pub(super) async fn start(
        &self,
        request: Request<StartRolloutRequest>,
    ) -> Result<StartRolloutResponse, Status> {
        let (_, extensions, request) = request.into_parts();
        let command = asked(request.command.unwrap_or_default(), &extensions)?;
        let start_at = request.start_time.map(|at| {
            let seconds =
                u64::try_from(at.seconds).map_err(|_| InvalidField::new("start_time", "is before 1970"));
            let millis = u64::try_from(at.nanos / 1_000_000).unwrap_or_default();
            seconds.map(|seconds| UnixMillis(seconds.saturating_mul(1_000).saturating_add(millis)))
        });
        let wave_wait = duration("wave_wait", request.wave_wait)?;
        let plan = RolloutRequest {
            waves: request.waves,
            limit: request.limit,
            wave_wait,
            start_at: start_at.transpose()?,
        };
        // Reject an invalid request without waiting for the leader.
        plan.check(&command, unix_now())?;
        catch_up(&self.cluster).await?;
        let (rollout, refused) = self.commands.start_rollout(&command, &plan).await.map_err(Refusal::from)?;
        Ok(StartRolloutResponse { rollout: Some(self.show(&rollout)), refused })
    }

    pub(super) async fn get(
        &self,
        who: &Identity,
        request: &GetRolloutRequest,
    ) -> Result<GetRolloutResponse, Refusal> {
        fresh(&self.cluster, 0, request.min_index).await?;
        let until = Instant::now() + ROLLOUT_CHANGE_WAIT;
        loop {
            if request.wait {
                sleep(POLL).await;
            }
            let rollout = self.rollout(&request.rollout_id, |request| may_read(who, request))?;
            if !request.wait || rollout.revision.0 > request.min_index || Instant::now() >= until {
                return Ok(GetRolloutResponse { rollout: Some(self.show(&rollout)) });
            }
        }
    }

    pub(super) async fn list(
        &self,
        who: &Identity,
        request: &ListRolloutsRequest,
    ) -> Result<ListRolloutsResponse, Refusal> {
        let filter = filter(&request.namespace, &request.group, "", &request.key)?;
        fresh(&self.cluster, 0, request.min_index).await?;
        let found = self.rollouts(&filter, |request| may_read(who, request));
        Ok(ListRolloutsResponse { rollouts: found.iter().rev().map(|rollout| self.show(rollout)).collect() })
    }

    pub(super) async fn resume(
        &self,
        who: &Identity,
        request: &ResumeRolloutRequest,
    ) -> Result<ResumeRolloutResponse, Refusal> {
        catch_up(&self.cluster).await?;
        let find = || self.rollout(&request.rollout_id, |request| may_control(who, request));
        let rollout = find()?;
        if rollout.status == RolloutStatus::Cancelled || rollout.request.expires_at <= unix_now() {
            let message = format!(
                "rollout {} is cancelled or has expired: start one with a new key",
                rollout.request.key
            );
            return Err(Refusal::new(kind::ROLLOUT_ENDED, message));
        }
        let mut retried = 0;
        if request.retry_failed {
            retried = self.commands.retry_failed(&rollout).await.map_err(refusal)?;
        } else if rollout.is_paused() {
            let change = RolloutChange::Resume(rollout.progress.pauses);
            self.commands.change_rollout(rollout.id, change).await.map_err(refusal)?;
        }
        Ok(ResumeRolloutResponse { rollout: Some(self.show(&*find()?)), retried })
    }

    pub(super) async fn cancel(
        &self,
        who: &Identity,
        request: &CancelRolloutRequest,
    ) -> Result<CancelRolloutResponse, Refusal> {
        catch_up(&self.cluster).await?;
        let find = || self.rollout(&request.rollout_id, |request| may_control(who, request));
        let rollout = find()?;
        let name = &rollout.request;
        let handlers = if request.force { Handlers::Stop } else { Handlers::Finish };
        self.cancel_key(who, &filter(&name.namespace, &name.group, "", &name.key)?, handlers).await?;
        Ok(CancelRolloutResponse { rollout: Some(self.show(&*find()?)) })
    }

    /// Cancels the rollouts and commands that `filter` selects and `who` may cancel.
    pub(super) async fn cancel_key(
        &self,
        who: &Identity,
        filter: &DeviceCommandFilter<'_>,
        handlers: Handlers,
    ) -> Result<Cancellation, Refusal> {
        for rollout in self.rollouts(filter, |request| may_control(who, request)) {
            // The result of a rollout that has completed stays as it is.
            if state(&rollout) != RolloutState::Completed {
                self.commands
                    .change_rollout(rollout.id, RolloutChange::Cancel(true))
                    .await
                    .map_err(refusal)?;
            }
        }
        self.commands.cancel_all(filter, |command| may_send(who, command), handlers).await.map_err(refusal)
    }

    /// Looks up a rollout. One for which `may` returns `false` is reported as not found.
    pub(super) fn rollout(
        &self,
        id: &str,
        may: impl Fn(&DeviceCommandRequest) -> bool,
    ) -> Result<Arc<Rollout>, Refusal> {
        let found = self.cluster.view().rollout(id.parse().map(RolloutId).unwrap_or_default());
        found.filter(|rollout| may(&rollout.request)).ok_or_else(|| {
            let message =
                "rollout not found: it does not exist, has been deleted, or needs another permission";
            Refusal::new(kind::UNKNOWN_ROLLOUT, message)
        })
    }

    fn rollouts(
        &self,
        filter: &DeviceCommandFilter<'_>,
        may: impl Fn(&DeviceCommandRequest) -> bool,
    ) -> Vec<Arc<Rollout>> {
        let mut rollouts = self.cluster.view().rollouts();
        rollouts.retain(|rollout| filter.selects_request(&rollout.request) && may(&rollout.request));
        rollouts
    }

    fn show(&self, rollout: &Rollout) -> api::Rollout {
        let Rollout { request, plan, counts, progress, .. } = rollout;
        let percent = |ppm: u32| f64::from(ppm) * 100.0 / f64::from(MILLION);
        let state = state(rollout);
        let has_begun = progress.wave_began != 0;
        let due =
            if has_begun { rollout.quota().saturating_sub(rollout.admitted()).min(counts.unsent) } else { 0 };
        let is_waiting =
            state == RolloutState::Running && progress.delivered_unix_ms != 0 && !plan.skips_last_wait;
        let shown = api::Rollout {
            rollout_id: rollout.id.to_string(),
            namespace: request.namespace.to_string(),
            group: request.group.to_string(),
            action: request.action.to_string(),
            key: request.key.to_string(),
            sender: request.sender.to_string(),
            sender_revoked: rollout.open() > 0 && self.commands.is_revoked(request),
            state: state.into(),
            pause_reason: match rollout.status {
                _ if state != RolloutState::Paused => RolloutPauseReason::Unspecified,
                RolloutStatus::DevicesLost => RolloutPauseReason::DevicesLost,
                RolloutStatus::Restored => RolloutPauseReason::Restored,
                _ => RolloutPauseReason::TooManyFailures,
            }
            .into(),
            message: String::new(),
            waves: plan.waves_ppm.iter().copied().map(percent).collect(),
            wave: rollout.wave().map_or(plan.waves_ppm.len(), |wave| wave + 1) as u32,
            limit: Some(match plan.max_failed_ppm {
                0 => api::rollout::Limit::MaxFailed(plan.max_failed),
                ppm => api::rollout::Limit::MaxFailedPercent(percent(ppm)),
            }),
            wave_wait: Duration::from_millis(plan.wait_ms).try_into().ok(),
            create_time: time(request.created_at),
            start_time: time(UnixMillis(plan.start_time_unix_ms)),
            wait_end_time: time(UnixMillis(progress.delivered_unix_ms + plan.wait_ms)).filter(|_| is_waiting),
            expire_time: time(request.expires_at),
            devices: rollout.devices(),
            succeeded: counts.succeeded,
            failed: counts.failed,
            running: counts.running,
            waiting: counts.retrying + due,
            not_sent: counts.unsent - due,
            expired: counts.expired,
            cancelled: counts.cancelled,
            lost: progress.lost,
            revision: rollout.revision.0,
        };
        let mut message = explain(&shown, rollout).to_owned();
        if shown.pause_reason() == RolloutPauseReason::DevicesLost {
            let lost = self.cluster.view().survey(rollout, unix_now()).lost;
            let names: Vec<_> = lost.iter().take(LOST_DEVICES_SHOWN).map(|it| it.device.as_str()).collect();
            if !names.is_empty() {
                message = format!("{message}, including {}", names.join(", "));
            }
        }
        api::Rollout { message, ..shown }
    }
}

fn state(rollout: &Rollout) -> RolloutState {
    let has_passed = rollout.status == RolloutStatus::Active && rollout.wave().is_none();
    match rollout.status {
        RolloutStatus::Cancelled => RolloutState::Cancelled,
        _ if rollout.counts.expired > 0 && !has_passed => RolloutState::Expired,
        RolloutStatus::Unspecified => RolloutState::Storing,
        _ if rollout.is_paused() => RolloutState::Paused,
        _ if rollout.open() == 0 && !rollout.has_unchecked() => RolloutState::Completed,
        _ if !rollout.is_delivering() => RolloutState::Scheduled,
        _ if has_passed => RolloutState::Passed,
        _ => RolloutState::Running,
    }
}

fn explain(rollout: &api::Rollout, stored: &Rollout) -> &'static str {
    match (rollout.state(), rollout.pause_reason()) {
        (RolloutState::Cancelled, _) => "an operator has cancelled the rollout",
        (RolloutState::Expired, _) => "the commands expired before every wave had passed",
        (_, RolloutPauseReason::TooManyFailures) if !stored.exceeds_limit(stored.progress.gone) => {
            "no command of the wave has succeeded"
        }
        (_, RolloutPauseReason::TooManyFailures) => "more commands have failed than the limit allows",
        (_, RolloutPauseReason::DevicesLost) => {
            "too many devices have disconnected after receiving the command"
        }
        (_, RolloutPauseReason::Restored) => {
            "the cluster was restored from a backup, so more devices may have run the command: a retry \
             sends it to all that have not succeeded, whereas resuming gives up those counted as failed"
        }
        (RolloutState::Running | RolloutState::Passed, _) if stored.progress.doubt_unix_ms != 0 => {
            "waiting for disconnected devices to return, and pausing if they do not"
        }
        _ if rollout.sender_revoked => "the sender is revoked, so no command is delivered",
        (RolloutState::Storing, _) => {
            "the commands are being stored; repeat the request if it was interrupted"
        }
        (RolloutState::Scheduled, _) => "waiting for the start time",
        (RolloutState::Completed, _) => "every command has ended",
        (RolloutState::Passed, _) if rollout.not_sent > 0 => {
            "every wave has passed; repeat the rollout with a larger wave to reach the other devices"
        }
        (RolloutState::Passed, _) => {
            "every wave has passed; devices that are waiting get the command when they connect"
        }
        _ if rollout.wait_end_time.is_some() => "checking that the wave's devices stay connected",
        _ if rollout.running > 0 => "waiting for results",
        _ => "waiting for devices to connect and take the command",
    }
}

fn may_read(who: &Identity, request: &DeviceCommandRequest) -> bool {
    who.may(Verb::Read, &request.namespace, Some(&request.group))
}

/// Returns whether `who` may send the action to the whole group, or has started the rollout and may still
/// send it to some devices.
fn may_control(who: &Identity, request: &DeviceCommandRequest) -> bool {
    let scope = CallScope {
        namespace: &request.namespace,
        group: &request.group,
        action: &request.action,
        device: None,
    };
    who.permitted_devices(&scope).is_ok_and(|among| among.is_none() || request.sender == who.name.as_str())
}

fn refusal(error: AdminError) -> Refusal {
    Refusal::of_administration("", &error)
}
