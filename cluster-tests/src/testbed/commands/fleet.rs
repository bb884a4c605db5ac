//! The devices that receive commands. The first `STEADY` run throughout, and the others are killed and
//! restarted at random times. The last `IDLE` receive only bad updates.

use std::{ops::Range, sync::Arc, time::Duration};

use rand::{Rng, rngs::StdRng};
use tokio::time::sleep;

use super::Shared;
use crate::{DeviceBuilder, POLL_INTERVAL, devices::killable::KillableDevice};

const DEVICES: usize = BUSY + IDLE;
/// The number of devices that receive single commands and good updates.
pub(super) const BUSY: usize = 6;
/// The number of devices that are free to start a bad update. On busy devices, the first failure would
/// pause the rollout before the others start, even if the cluster ignored the wave.
pub(super) const IDLE: usize = 3;
/// The number of devices that are never killed.
pub(super) const STEADY: usize = 3;
/// The label that has the value `true` on the steady devices.
pub(super) const STEADY_LABEL: &str = "steady";
/// The label that has the value `true` on the idle devices, and `false` on the busy ones.
pub(super) const IDLE_LABEL: &str = "idle";
/// The action of good updates. Single commands use others, because they may not overtake a rollout of theirs.
pub(super) const INSTALL: &str = "install";
/// More than one, so that only the cluster keeps a device's commands from overlapping.
const CAPACITY: u32 = 8;
/// How long a process is attached before it is killed. That is enough for a few commands, so that an
/// idempotent one does not run out of attempts.
const LIFETIME_MS: Range<u64> = 1_500..5_000;
const DOWNTIME_MS: Range<u64> = 0..500;

/// The names of a run's devices, and the nodes that they attach to.
#[derive(Debug)]
pub(super) struct Fleet {
    pub(super) group: String,
    servers: Vec<String>,
}

impl Fleet {
    pub(super) fn new(run: u32, servers: Vec<String>) -> Self {
        Self { group: format!("commanded{run}"), servers }
    }

    pub(super) fn device_id(&self, number: usize) -> String {
        format!("{}-{number}", self.group)
    }
}

/// Attaches all devices, spread evenly over the nodes.
pub(super) async fn attach(shared: &Shared) -> anyhow::Result<Vec<KillableDevice>> {
    let processes = (0..DEVICES).map(|number| start(shared, number, number));
    let processes = processes.collect::<anyhow::Result<Vec<_>>>()?;
    for process in &processes {
        process.attached().await?;
    }
    Ok(processes)
}

/// Kills and restarts a device until the traffic stops, unless it is steady. Returns its last process.
pub(super) async fn supervise(
    shared: Arc<Shared>,
    number: usize,
    mut process: KillableDevice,
    mut rng: StdRng,
) -> anyhow::Result<KillableDevice> {
    if number < STEADY {
        return Ok(process);
    }
    loop {
        let mut remaining = Duration::from_millis(rng.random_range(LIFETIME_MS));
        while !remaining.is_zero() {
            if shared.is_stopped() {
                return Ok(process);
            }
            sleep(POLL_INTERVAL).await;
            if process.is_attached() {
                remaining = remaining.saturating_sub(POLL_INTERVAL);
            }
        }
        process.kill().await?;
        sleep(Duration::from_millis(rng.random_range(DOWNTIME_MS))).await;
        process = start(&shared, number, rng.random_range(0..shared.fleet.servers.len()))?;
    }
}

/// Starts a process for the device `number` that tries the node `first` first.
fn start(shared: &Shared, number: usize, first: usize) -> anyhow::Result<KillableDevice> {
    let fleet = &shared.fleet;
    let mut servers = fleet.servers.clone();
    servers.rotate_left(first % fleet.servers.len());
    let builder = DeviceBuilder::new(&fleet.device_id(number), &fleet.group)
        .label(STEADY_LABEL, &(number < STEADY).to_string())
        .label(IDLE_LABEL, &(number >= BUSY).to_string())
        .capacity(CAPACITY)
        .sleep_alias(INSTALL)
        .journal(&shared.journal);
    KillableDevice::start(builder, &servers)
}
