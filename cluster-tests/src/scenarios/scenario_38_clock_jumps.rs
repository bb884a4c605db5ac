//! Scenario 38: the leader's wall clock jumps an hour ahead, and is later corrected. A command that
//! was stored before the jump must not expire, one that is stored meanwhile must expire on time, and
//! the leader must deliver a command while its clock is wrong.

use std::time::Duration;

use anyhow::ensure;
use futures::FutureExt;
use rollcall_proto::api::{CommandState, SendCommandRequest};
use rollcall_registry::faults::Failpoint;

use super::{RunReport, Scenario, Validity, partial_failure::misdiagnosed};
use crate::{
    CommandClient, DeviceBuilder, HEAL_TIMEOUT, SPREAD_TIMEOUT, Series, command_to,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

const GROUP: &str = "clocks";
/// Longer than a run, and shorter than the jump.
const LONG_TTL: Duration = Duration::from_secs(600);
const SHORT_TTL: Duration = Duration::from_secs(2);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 38,
    event: "the leader's clock an hour ahead",
    environments: &[Environment::Defaults],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let commands = CommandClient::of(&leader)?;
    let load = testbed.load(LoadPlan::new(testbed.cluster.running(), testbed.device_ids())).await?;
    let device_id = format!("{}-offline", testbed.devices[0].device_id);
    let attach = async || DeviceBuilder::new(&device_id, GROUP).attach(&[leader.device_url()]).await;
    attach().await?.shutdown().await;
    let command = |ttl: Duration| SendCommandRequest {
        ttl: ttl.try_into().ok(),
        ..command_to(&device_id, GROUP, "echo")
    };
    let stored_before = commands.store(command(LONG_TTL)).await?;

    leader.switch(&[Failpoint::ClockAhead]).await?;
    wait_until("the leader exports its clock offset", SPREAD_TIMEOUT, async || {
        let offset = Series::find(&leader.metrics().await?, "rollcall_clock_offset_seconds");
        ensure!(offset > Some(3_500.0), "the offset is {offset:?}");
        Ok(())
    })
    .await?;
    let mut violations =
        Vec::from_iter(misdiagnosed(&leader, &format!("the clock of {}", leader.name)).await?);
    let device = attach().await?;
    commands.until(&stored_before, CommandState::Succeeded).await?;
    device.shutdown().await;
    let stored_meanwhile = commands.store(command(SHORT_TTL)).await?;
    leader.switch(&[]).await?;
    commands.until(&stored_meanwhile, CommandState::Expired).await?;

    violations.extend(testbed.check(load).await);
    Ok(RunReport::new(Validity::Valid, violations))
}
