//! Scenario 33: a node is cut off from its peers, while its devices still reach all nodes. It must
//! send them away, including an MQTT device, which cannot look for a better node by itself.

use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{
    RunReport, Scenario, Validity,
    partial_failure::{CALLABLE_AGAIN, TARGETS, callable_again, misdiagnosed, stays_ready},
};
use crate::{
    HEAL_TIMEOUT, MqttConnect, MqttDevice,
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 33,
    event: "a node cut off from its peers but not from its devices",
    environments: &[Environment::Defaults, Environment::OwnNetworkDefaults],
    valid_runs_wanted: 20,
    targets: TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let is_leader = testbed.in_turn([true, false]);
    let failed =
        if is_leader { testbed.cluster.leader(HEAL_TIMEOUT).await? } else { testbed.follower().await? };
    let others = testbed.others(&failed);
    let moving = testbed.devices_on(&failed.name);
    let load = testbed.load(LoadPlan::new(others.clone(), testbed.device_ids())).await?;

    let has_faults = testbed.environment().has_faults();
    let mut mqtt = None;
    if has_faults {
        mqtt =
            Some(MqttDevice::attach(failed.mqtt_socket().await?, MqttConnect::new("sensor", "mqtt")).await?);
        failed.switch(&[Failpoint::RaftCut]).await?;
    } else {
        testbed.network()?.part(&[failed.addresses.host], &TestBed::addresses(&others))?;
    }
    let took = callable_again(testbed, &failed, testbed.journal.now()).await?;
    if let Some(device) = mqtt {
        device.closed().await?;
    }
    let mut violations = Vec::from_iter(stays_ready(&failed, "no valid lease").await);
    let cause = format!("{}: the node is running, but cut off from its peers", failed.name);
    violations.extend(misdiagnosed(&failed, &cause).await?);
    if has_faults {
        failed.switch(&[]).await?;
    } else {
        testbed.network()?.heal()?;
    }

    violations.extend(testbed.check(load).await);
    let validity = Validity::when(!moving.is_empty(), || format!("{} held no device", failed.name));
    Ok(RunReport::new(validity, violations).measured(CALLABLE_AGAIN, [took]))
}
