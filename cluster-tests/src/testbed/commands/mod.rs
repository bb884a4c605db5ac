//! Device commands and rollouts that run during a fault, and are recorded in a separate journal.
//!
//! They go to a dedicated `fleet`, most of which is killed and restarted all the time. Each busy device
//! has a `sender` of single commands, and three loops start `rollouts`. All requests go through `client`,
//! which repeats them on the next node until one succeeds.

mod client;
mod fleet;
mod rollouts;
mod sender;

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering::Relaxed},
};

use anyhow::ensure;
use futures::future::join_all;
use parking_lot::Mutex;
use rand::{SeedableRng, rngs::StdRng};
use rollcall_proto::api::{CancelRolloutRequest, CommandState, RolloutState};
use rollcall_registry::limits::COMMANDS_OF_DEVICE;
use tokio::task::JoinSet;

use self::{client::Client, fleet::Fleet};
use super::TestBed;
use crate::{
    Cluster, HEAL_TIMEOUT, SPREAD_TIMEOUT,
    devices::killable::KillableDevice,
    history::Journal,
    invariants::{self, Violation},
    wait_until,
};

// No command may be evicted before the run is checked.
const _: () = assert!(sender::COMMANDS + rollouts::KINDS.len() * rollouts::ROLLOUTS <= COMMANDS_OF_DEVICE);

/// The device commands of a run, and their journal. Idle until [`TestBed::start_commands`].
#[derive(Debug, Default)]
pub struct CommandTraffic {
    pub journal: Arc<Journal>,
    tasks: Mutex<Option<Tasks>>,
}

/// The state that all tasks share.
#[derive(Debug)]
struct Shared {
    fleet: Fleet,
    journal: Arc<Journal>,
    stop: AtomicBool,
}

impl Shared {
    fn is_stopped(&self) -> bool {
        self.stop.load(Relaxed)
    }
}

#[derive(Debug)]
struct Tasks {
    shared: Arc<Shared>,
    operators: JoinSet<anyhow::Result<()>>,
    /// Each task returns the last process of its device.
    devices: JoinSet<anyhow::Result<KillableDevice>>,
}

impl TestBed {
    /// Starts sending device commands and rollouts, until [`TestBed::check`] checks their invariants.
    pub async fn start_commands(&mut self) -> anyhow::Result<()> {
        let journal = self.commands.journal.clone();
        let fleet = Fleet::new(self.run, self.cluster.device_urls());
        let shared = Arc::new(Shared { fleet, journal, stop: AtomicBool::new(false) });
        let processes = fleet::attach(&shared).await?;
        self.cluster.caught_up(SPREAD_TIMEOUT).await?;

        let client = Client::of(&self.cluster)?;
        let mut operators = JoinSet::new();
        let mut devices = JoinSet::new();
        for (number, process) in processes.into_iter().enumerate() {
            devices.spawn(fleet::supervise(shared.clone(), number, process, StdRng::from_rng(&mut self.rng)));
        }
        for number in 0..fleet::BUSY {
            let rng = StdRng::from_rng(&mut self.rng);
            operators.spawn(sender::send(shared.clone(), number, client.starting_at(number), rng));
        }
        for (number, kind) in rollouts::KINDS.into_iter().enumerate() {
            operators.spawn(rollouts::roll_out(shared.clone(), kind, client.starting_at(number)));
        }
        *self.commands.tasks.get_mut() = Some(Tasks { shared, operators, devices });
        Ok(())
    }
}

impl CommandTraffic {
    /// Waits until a device is running a bad update, while a good one is in progress.
    pub async fn updates_run(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let shared = self.tasks.lock().as_ref().map(|tasks| tasks.shared.clone());
        let Some(shared) = shared else { anyhow::bail!("no commands are being sent") };
        let mut client = Client::of(cluster)?;
        let unfinished = [CommandState::Queued, CommandState::Sent, CommandState::Running];
        wait_until("a bad and a good update are in progress", HEAL_TIMEOUT, async || {
            let mut commands = client.list(&shared.fleet.group, &unfinished).await?;
            commands.retain(|command| !command.rollout_id.is_empty());
            let bad = commands.iter().any(|it| it.action == "fail" && it.state() == CommandState::Running);
            let good = commands.iter().any(|it| it.action != "fail");
            ensure!(bad && good, "the unfinished commands of rollouts are {commands:?}");
            Ok(())
        })
        .await
    }

    /// Stops sending and killing, waits for the commands to end, and checks the invariants.
    pub(super) async fn check(&self, cluster: &Cluster) -> Vec<Violation> {
        let Some(Tasks { shared, operators, devices }) = self.tasks.lock().take() else { return Vec::new() };
        shared.stop.store(true, Relaxed);
        let mut results = operators.join_all().await;
        let mut processes = Vec::new();
        for device in devices.join_all().await {
            results.push(device.map(|process| processes.push(process)));
        }
        let mut found = Vec::new();
        results.push(settle(&shared, cluster).await.map(|open| found.extend(open)));
        join_all(processes.into_iter().map(KillableDevice::shutdown)).await;

        let errors = results.into_iter().filter_map(Result::err);
        found.extend(errors.map(|error| Violation::of("command_requests_succeed", format!("{error:#}"))));
        found.extend(invariants::of_commands(&self.journal));
        found
    }
}

/// Waits for the rollouts to complete or pause, cancels the paused ones, and waits for all commands to
/// end. Records the final reports, and returns the violations of `commands_end`.
async fn settle(shared: &Shared, cluster: &Cluster) -> anyhow::Result<Vec<Violation>> {
    let mut client = Client::of(cluster)?;
    let journal = &shared.journal;
    // A timeout is no error here, because the invariants describe what has not ended.
    let _ = wait_until("the rollouts have completed or paused", 2 * HEAL_TIMEOUT, async || {
        let mut active = 0;
        for record in journal.rollouts() {
            let report = client.rollout(&record.report).await?;
            active += usize::from(rollouts::is_active(&report));
            journal.rollout_reported(report);
        }
        ensure!(active == 0, "{active} are active");
        Ok(())
    })
    .await;
    for record in journal.rollouts().into_iter().filter(|it| it.report.state() == RolloutState::Paused) {
        client
            .cancel_rollout(CancelRolloutRequest { rollout_id: record.report.rollout_id, force: false })
            .await?;
    }
    let reports = journal.commands();
    let mut stored = Vec::new();
    let _ = wait_until("all commands have ended", 2 * HEAL_TIMEOUT, async || {
        stored = client.list(&shared.fleet.group, &[]).await?;
        ensure!(invariants::commands_end(&reports, &stored).is_empty(), "some have not");
        Ok(())
    })
    .await;
    let found = invariants::commands_end(&reports, &stored);
    stored.into_iter().for_each(|command| journal.command_reported(command));
    Ok(found)
}
