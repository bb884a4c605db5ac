//! The leader task that advances rollouts. It surveys their devices, and writes an entry only if the
//! survey changes a rollout.

use std::collections::BTreeMap;

use crate::{
    clock::unix_now,
    commands::{ChangeDeviceCommands, Command, DeviceCommandChange, RolloutChange},
    limits::{COMMANDS_PER_ENTRY, ROLLOUT_SURVEY_EVERY},
    model::{
        device_command::rollout::Rollout,
        ids::{AttemptId, RolloutId, UnixMillis},
    },
    raft::consensus::Consensus,
    runtime,
    view::RegistryView,
};

#[derive(Debug, Default)]
pub(super) struct RolloutDriver {
    /// The time of each rollout's last survey, and the milliseconds until the next.
    surveyed: BTreeMap<RolloutId, (UnixMillis, u64)>,
}

impl RolloutDriver {
    pub(super) async fn tick(&mut self, consensus: &Consensus, view: &RegistryView) {
        let at = unix_now();
        self.surveyed.retain(|_, (last, interval)| at.0.abs_diff(last.0) < *interval);
        let mut changes = Vec::new();
        for rollout in view.rollouts() {
            if !rollout.needs_survey(at) || self.surveyed.contains_key(&rollout.id) {
                continue;
            }
            let interval = rollout.devices() * ROLLOUT_SURVEY_EVERY.as_micros() as u64 / 1_000;
            self.surveyed.insert(rollout.id, (at, interval));
            let survey = runtime::blocking(|| view.survey(&rollout));
            let mut next = Rollout::clone(&rollout);
            next.observe(&survey, at, AttemptId(u64::MAX));
            if next != *rollout {
                let change = RolloutChange::Observe(survey);
                changes.push(DeviceCommandChange::ChangeRollout { rollout: rollout.id, change });
            }
        }
        for changes in changes.chunks(COMMANDS_PER_ENTRY) {
            let command =
                Command::ChangeDeviceCommands(ChangeDeviceCommands { at, changes: changes.to_vec() });
            if let Err(error) = consensus.write(command).await {
                tracing::debug!(%error, "failed to advance rollouts; will retry");
            }
        }
    }
}
