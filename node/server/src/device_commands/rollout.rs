//! Starts, resumes and cancels rollouts. The registry runs them; see
//! [`rollcall_registry::model::device_command::rollout`].

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;
use rollcall_proto::api::start_rollout_request::Limit;
use rollcall_registry::{
    AdminError, Registrar,
    clock::unix_now,
    commands::{DeviceCommandChange, RolloutChange},
    limits::COMMANDS_PER_ENTRY,
    model::{
        device_command::{
            DeviceCommand, DeviceCommandRequest, DeviceCommandState,
            rollout::{MILLION, Rollout, RolloutPlan, RolloutStatus},
        },
        ids::{DeviceKey, LogIndex, RolloutId, UnixMillis},
    },
};

use super::{CommandRequest, DeviceCommands, StoreError, change_writer, keyed::position};
use crate::{
    calls::InvalidField,
    limits::{MAX_COMMAND_TTL, ROLLOUT_START_LATE, ROLLOUT_WAVE_WAIT, ROLLOUT_WAVES},
};

/// The plan of a rollout as its sender gave it; see `StartRolloutRequest`.
#[derive(Debug, Clone, Default)]
pub(crate) struct RolloutRequest {
    pub(crate) waves: Vec<f64>,
    pub(crate) limit: Option<Limit>,
    pub(crate) wave_wait: Option<Duration>,
    pub(crate) start_at: Option<UnixMillis>,
}

impl RolloutRequest {
    /// Validates the plan and its command, and converts both to their stored form.
    ///
    /// # Errors
    /// Returns the first invalid field.
    pub(crate) fn check(
        &self,
        command: &CommandRequest,
        now: UnixMillis,
    ) -> Result<(DeviceCommandRequest, RolloutPlan), InvalidField> {
        let require = |is_valid: bool, field: &'static str, problem: &'static str| {
            if is_valid { Ok(()) } else { Err(InvalidField::new(field, problem)) }
        };
        require(!command.is_key_generated, "key", "is required for a rollout")?;
        require(command.device_id.is_empty(), "device_id", "cannot be set for a rollout")?;
        require(command.percent.is_none(), "percent", "cannot be set for a rollout: use `waves`")?;
        let mut request = command.check(now)?;
        let waves = if self.waves.is_empty() { &[100.0][..] } else { &self.waves };
        let is_valid = waves.len() <= ROLLOUT_WAVES
            && waves.iter().all(|wave| *wave > 0.0 && *wave <= 100.0)
            && waves.is_sorted_by(|earlier, later| earlier < later);
        require(is_valid, "waves", "must be at most 32 increasing percentages above 0, such as 1, 10, 100")?;
        let (max_failed, max_failed_percent) = match self.limit {
            Some(Limit::MaxFailed(devices)) => (devices, 0.0),
            Some(Limit::MaxFailedPercent(percent)) => (0, percent),
            None => (0, 0.0),
        };
        require((0.0..=100.0).contains(&max_failed_percent), "max_failed_percent", "must be 0 to 100")?;
        let start = self.start_at.map_or(now, |at| at.max(now));
        let delay = Duration::from_millis(start.0 - now.0);
        require(delay <= MAX_COMMAND_TTL, "start_time", "must be at most 30 days from now")?;
        let wait = self.wave_wait.unwrap_or(ROLLOUT_WAVE_WAIT);
        let waits = wait.saturating_mul(waves.iter().filter(|wave| **wave < 100.0).count() as u32);
        let fits = wait <= MAX_COMMAND_TTL && waits < command.ttl.unwrap_or(MAX_COMMAND_TTL);
        require(fits, "wave_wait", "leaves no time for the last wave: shorten it, or raise `ttl`")?;
        request.expires_at.0 +=
            (delay + if command.ttl.is_none() { waits } else { Duration::ZERO }).as_millis() as u64;
        let ppm = |percent: f64| (percent / 100.0 * f64::from(MILLION)).round() as u32;
        let plan = RolloutPlan {
            waves_ppm: waves.iter().map(|wave| ppm(*wave).max(1)).collect(),
            max_failed,
            max_failed_ppm: ppm(max_failed_percent),
            wait_ms: wait.as_millis() as u64,
            start_time_unix_ms: self.start_at.unwrap_or_default().0,
            skips_last_wait: self.wave_wait.is_none() && waves.len() == 1,
        };
        Ok((request, plan))
    }

    /// Returns `plan`, which is this request's, with the `stored` values for what the request omits.
    fn amend(&self, mut plan: RolloutPlan, stored: &RolloutPlan) -> RolloutPlan {
        if self.waves.is_empty() {
            plan.waves_ppm.clone_from(&stored.waves_ppm);
        }
        if self.limit.is_none() {
            (plan.max_failed, plan.max_failed_ppm) = (stored.max_failed, stored.max_failed_ppm);
        }
        if self.wave_wait.is_none() {
            plan.wait_ms = stored.wait_ms;
            plan.skips_last_wait = stored.skips_last_wait && plan.waves_ppm.len() == 1;
        }
        if self.start_at.is_none() {
            plan.start_time_unix_ms = stored.start_time_unix_ms;
        }
        plan
    }
}

impl DeviceCommands {
    /// Stores a rollout and its commands, or completes the one with the same key. Also returns the number
    /// of devices that got no command.
    ///
    /// # Errors
    /// See [`StoreError`].
    ///
    /// # Cancel safety
    /// A new rollout delivers nothing until a request has run to its end.
    pub(crate) async fn start_rollout(
        &self,
        input: &CommandRequest,
        asked: &RolloutRequest,
    ) -> Result<(Arc<Rollout>, u64), StoreError> {
        let view = self.inner.cluster.view();
        let (mut request, plan) = asked.check(input, unix_now())?;
        self.admit(&mut request)?;
        let mut devices = self.matching_devices(&request, input)?;
        if view.rollout_named(&request).is_none() {
            if devices.is_empty() {
                return Err(StoreError::NoDevice(request.group));
            }
            let earliest = request.created_at.0.saturating_sub(ROLLOUT_START_LATE.as_millis() as u64);
            if asked.start_at.is_some_and(|at| at.0 < earliest) {
                return Err(InvalidField::new("start_time", "is in the past: omit it to start now").into());
            }
            let lacking = self.lacking(&request, &devices)?.0;
            if lacking.is_empty() {
                return Err(StoreError::KeyOutsideRollout(request.key));
            }
            self.check_order(&request, &lacking)?;
            let name =
                DeviceCommandRequest { payload: Bytes::new(), metadata: Vec::new(), ..request.clone() };
            self.inner.writer.write(DeviceCommandChange::CreateRollout(Box::new(name))).await?;
        }
        let rollout = view.rollout_named(&request).ok_or(StoreError::TooManyRollouts)?;
        // A sender that may command only some of the devices must not change another sender's plan.
        let is_foreign = input.among.is_some() && rollout.request.sender != request.sender;
        if is_foreign || rollout.request.content_digest() != request.content_digest() {
            return Err(StoreError::OtherRollout(request.key));
        }
        if rollout.status == RolloutStatus::Cancelled || rollout.request.expires_at <= unix_now() {
            return Ok((rollout, 0));
        }
        let is_new = rollout.status == RolloutStatus::Unspecified;
        let plan = if is_new { plan } else { asked.amend(plan, &rollout.plan) };
        if UnixMillis(plan.start_time_unix_ms) >= rollout.request.expires_at {
            return Err(
                InvalidField::new("start_time", "is after the rollout's expiry: choose another key").into()
            );
        }
        request.expires_at = rollout.request.expires_at;
        request.options = rollout.request.options;
        request.options.get_or_insert_default().rollout_id = rollout.id.0;
        devices.sort_by_cached_key(|device| position(&request.key, device));
        let refused = if devices.is_empty() { 0 } else { self.store(&request, &devices).await?.refused };
        self.change_rollout(rollout.id, RolloutChange::Plan(plan)).await?;
        Ok((view.rollout(rollout.id).unwrap_or(rollout), refused))
    }

    /// Refuses new commands for `devices` that would bypass a rollout, or wait behind one without a
    /// visible reason.
    pub(super) fn check_order(
        &self,
        request: &DeviceCommandRequest,
        devices: &[CompactString],
    ) -> Result<(), StoreError> {
        let view = self.inner.cluster.view();
        if !devices.is_empty() && view.rollout_named(request).is_some() {
            return Err(StoreError::KeyOfRollout(request.key.clone()));
        }
        let is_held = |rollout: Arc<Rollout>| {
            rollout.is_paused()
                || rollout.quota() < rollout.devices()
                || rollout.plan.start_time_unix_ms > request.created_at.0
        };
        for device in devices {
            for earlier in view.open_device_commands(&DeviceKey::new(&request.namespace, device)) {
                if earlier.attempts == 0
                    && request.supersedes(&earlier.request)
                    && view.rollout_of(&earlier.request).is_some_and(is_held)
                {
                    let (device, key) = (device.clone(), earlier.request.key.clone());
                    return Err(StoreError::BehindRollout { device, key });
                }
            }
        }
        Ok(())
    }

    /// Commits a change to a rollout.
    ///
    /// # Errors
    /// Fails like [`rollcall_registry::Registry::administer`].
    pub(crate) async fn change_rollout(
        &self,
        rollout: RolloutId,
        change: RolloutChange,
    ) -> Result<LogIndex, AdminError> {
        self.inner.writer.write(DeviceCommandChange::ChangeRollout { rollout, change }).await
    }

    /// Replaces the failed commands of a rollout with new ones, ends its pause, and returns their number.
    /// Skips those that would undo a later command.
    ///
    /// # Errors
    /// Fails like [`rollcall_registry::Registry::administer`]. Some may have been replaced by then.
    pub(crate) async fn retry_failed(&self, rollout: &Rollout) -> Result<u64, AdminError> {
        let cluster = &self.inner.cluster;
        let view = cluster.view();
        let mut failed = view.rollout_commands(rollout);
        failed.retain(|command| {
            let would_be_undone = |later: &DeviceCommand| {
                later.request.supersedes(&command.request)
                    && later.request.created_at > command.request.created_at
                    && (later.attempts > 0 || !later.state.has_ended())
            };
            matches!(command.state, DeviceCommandState::Failed | DeviceCommandState::Unanswered)
                && view.device_commands_where(&command.device_key(), would_be_undone).is_empty()
        });
        let mut changes: Vec<_> =
            failed.iter().map(|command| DeviceCommandChange::Retry(command.id)).collect();
        if rollout.is_paused() {
            let change = RolloutChange::Retry(rollout.progress.pauses);
            changes.push(DeviceCommandChange::ChangeRollout { rollout: rollout.id, change });
        }
        for (earlier, batch) in changes.chunks(COMMANDS_PER_ENTRY).enumerate() {
            let committed = change_writer::commit(cluster, batch.to_vec()).await;
            committed.map_err(|error| if earlier == 0 { error } else { AdminError::Unknown })?;
        }
        Ok(failed.len() as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: UnixMillis = UnixMillis(1_000);

    fn command() -> CommandRequest {
        CommandRequest {
            group: "g".into(),
            action: "a".into(),
            key: "k".into(),
            all_devices: true,
            ..Default::default()
        }
    }

    #[test]
    fn default_ttl_follows_the_start_time_and_the_waits() {
        let plan = RolloutRequest {
            waves: vec![0.5, 10.0, 100.0],
            start_at: Some(UnixMillis(5_000)),
            ..Default::default()
        };
        let (request, plan) = plan.check(&command(), NOW).unwrap();
        assert_eq!((plan.waves_ppm, plan.wait_ms), (vec![5_000, 100_000, 1_000_000], 120_000));
        assert_eq!(request.expires_at.0, 5_000 + 86_400_000 + 240_000);
    }

    #[test]
    fn invalid_plan_names_the_field() {
        let field = |plan: RolloutRequest, command| plan.check(&command, NOW).unwrap_err().field.into_owned();
        let waves = |waves: &[f64]| RolloutRequest { waves: waves.to_vec(), ..Default::default() };
        for wrong in [&[0.0, 10.0][..], &[10.0, 10.0], &[101.0], &[f64::NAN]] {
            assert_eq!(field(waves(wrong), command()), "waves");
        }
        let brief = CommandRequest { ttl: Some(Duration::from_secs(60)), ..command() };
        assert_eq!(field(waves(&[1.0, 100.0]), brief), "wave_wait");
        assert_eq!(field(waves(&[]), CommandRequest { is_key_generated: true, ..command() }), "key");
        assert_eq!(
            field(RolloutRequest { limit: Some(Limit::MaxFailedPercent(f64::NAN)), ..waves(&[]) }, command()),
            "max_failed_percent"
        );
        assert_eq!(
            field(RolloutRequest { start_at: Some(UnixMillis(u64::MAX)), ..waves(&[]) }, command()),
            "start_time"
        );
    }
}
