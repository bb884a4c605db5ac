//! Scenario 4: the leader is killed while it holds called devices, which combines scenarios 2
//! and 3. Calls to the devices of other nodes must be unaffected.

use std::time::Duration;

use futures::FutureExt;

use super::{
    Limit, RunReport, Scenario, Target,
    loss_detection::TARGETS,
    scenario_03_holder_killed::{BACK, kill_holder},
};
use crate::{
    HEAL_TIMEOUT,
    testbed::{Environment, TestBed},
};

/// The time allowed for an election, which must finish before devices can reattach.
const ELECTION: Duration = Duration::from_millis(1_500);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 4,
    event: "the leader killed, which is the holder",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[
        Target { sample: "connect pause", most: Limit::Of(ELECTION) },
        TARGETS[0],
        TARGETS[1],
        Target { sample: "device back", most: Limit::Of(BACK.saturating_add(ELECTION)) },
    ],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    kill_holder(testbed, leader, 1).await
}
