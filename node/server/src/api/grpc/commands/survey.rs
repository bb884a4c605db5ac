//! The task that advances rollouts while this node leads. It surveys their devices, asks the holders for
//! signs of life, and writes an entry only if that changes a rollout.

use std::{
    collections::HashMap,
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use prost_types::Timestamp;
use rollcall_proto::{api::ListDevicesRequest, peer::SearchDevicesRequest};
use rollcall_registry::{
    Registrar, Registry,
    clock::unix_now,
    commands::RolloutChange,
    model::{
        device_command::{DeviceCommand, rollout::Rollout},
        ids::{DeviceKey, RolloutId, UnixMillis},
    },
};
use rollcall_router::Router;
use tokio::{
    task::spawn_blocking,
    time::{Instant, sleep},
};

use crate::{
    api::grpc::{OtherNodes, registry::device_search},
    device_commands::DeviceCommands,
    limits::{MAX_PAGE_SIZE, ROLLOUT_SURVEY_EVERY, ROLLOUT_TICK},
};

pub(crate) struct RolloutSurveyor {
    pub(crate) cluster: Registry,
    pub(crate) router: Router<Registry>,
    pub(crate) others: OtherNodes,
    pub(crate) commands: DeviceCommands,
}

impl RolloutSurveyor {
    /// Runs until it is dropped.
    pub(crate) async fn run(self) {
        // For each recent survey, when the next is due and how many results the rollout had.
        let mut surveyed: HashMap<RolloutId, (Instant, u64)> = HashMap::new();
        loop {
            sleep(ROLLOUT_TICK).await;
            surveyed.retain(|_, (next, _)| *next > Instant::now());
            for rollout in self.cluster.view().rollouts() {
                let results = rollout.counts.succeeded + rollout.counts.failed;
                // A wave that has just got its last result does not wait for the next regular survey.
                let is_due = |(_, before): &(Instant, u64)| *before < results && results == rollout.quota();
                if rollout.needs_survey(unix_now())
                    && surveyed.get(&rollout.id).is_none_or(is_due)
                    && self.leads()
                {
                    let devices = u32::try_from(rollout.devices()).unwrap_or(u32::MAX);
                    surveyed.insert(rollout.id, (Instant::now() + ROLLOUT_SURVEY_EVERY * devices, results));
                    self.survey(rollout).await;
                }
            }
        }
    }

    fn leads(&self) -> bool {
        let status = self.cluster.status();
        status.leader == Some(status.node) && status.has_quorum
    }

    async fn survey(&self, rollout: Arc<Rollout>) {
        let (view, surveyed, now) = (self.cluster.view().clone(), Arc::clone(&rollout), unix_now());
        let Ok(draft) = spawn_blocking(move || view.survey(&surveyed, now)).await else { return };
        let alive = self.alive(&rollout, &draft.due).await;
        let survey = draft.finish(alive);
        if rollout.is_changed_by(&survey, now)
            && let Err(error) = self.commands.change_rollout(rollout.id, RolloutChange::Observe(survey)).await
        {
            tracing::debug!(%error, "failed to advance a rollout; will retry");
        }
    }

    /// Returns how many leading entries of `due` have devices that were heard from after the waiting time.
    async fn alive(&self, rollout: &Rollout, due: &[Arc<DeviceCommand>]) -> usize {
        let query =
            ListDevicesRequest { namespace: rollout.request.namespace.to_string(), ..Default::default() };
        let mut alive = 0;
        for page in due.chunks(MAX_PAGE_SIZE) {
            let request = SearchDevicesRequest {
                query: Some(query.clone()),
                device_ids: page.iter().map(|command| command.device.to_string()).collect(),
                limit: page.len() as u32,
                ..Default::default()
            };
            let found = device_search::search(&self.cluster, &self.router, &self.others, request).await;
            // Without a session, the time would be that of the last session's end.
            let has_session = |id: &str| {
                self.cluster
                    .view()
                    .device(&DeviceKey::new(&query.namespace, id))
                    .is_some_and(|it| it.session.is_some())
            };
            let held = found.devices.iter().filter(|device| has_session(&device.device_id));
            let heard: HashMap<_, _> = held.map(|it| (it.device_id.as_str(), it.last_seen_time)).collect();
            for command in page {
                let needed = UnixMillis(command.ended_at.0.saturating_add(rollout.plan.wait_ms));
                if heard.get(command.device.as_str()).copied().flatten().and_then(millis) < Some(needed) {
                    return alive;
                }
                alive += 1;
            }
        }
        alive
    }
}

fn millis(time: Timestamp) -> Option<UnixMillis> {
    Some(UnixMillis(SystemTime::try_from(time).ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis() as u64))
}
