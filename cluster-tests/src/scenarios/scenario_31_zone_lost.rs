//! Scenario 31: a zone with two of the four nodes is lost. It had only one voter, so the cluster
//! must keep its quorum: the zone's devices reattach and deliver their pending replies, and new
//! devices can attach.

use std::time::Instant;

use anyhow::ensure;
use futures::{FutureExt, future::join_all};
use rollcall_proto::api::{Node, NodeRole};

use super::{
    RunReport, Scenario, Validity,
    bystanders::disturbed,
    scenario_03_holder_killed::{LONG_CALL, in_flight, untyped, without_replay},
};
use crate::{
    HEAL_TIMEOUT,
    testbed::{Environment, LoadPlan, TestBed, connect_pause},
    wait_until,
};

/// The zone of two of the four nodes.
const LOST: &str = "a";

pub(super) const SCENARIO: Scenario = Scenario {
    number: 31,
    event: "a whole zone lost",
    environments: &[Environment::Zones],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let names = nodes_of_lost_zone(testbed).await?;
    let running = testbed.cluster.running();
    let (lost, others): (Vec<_>, Vec<_>) = running.into_iter().partition(|node| names.contains(&node.name));
    let moving: Vec<String> = lost.iter().flat_map(|node| testbed.devices_on(&node.name)).collect();
    let elsewhere: Vec<String> = others.iter().flat_map(|node| testbed.devices_on(&node.name)).collect();
    let load = testbed.load(LoadPlan::new(others.clone(), testbed.device_ids())).await?;
    let sleep_calls = testbed.sleep_calls(&others[0], &moving, LONG_CALL).await?;

    let lost_at = testbed.journal.now();
    let since = Instant::now();
    lost.iter().try_for_each(|node| node.kill9())?;
    // A successful attach shows that the quorum survived.
    let pause = connect_pause(&others[0], since, &format!("probe-{lost_at:?}")).await?;
    testbed.all_back(&moving, lost_at).await?;
    join_all(sleep_calls).await;
    lost.iter().try_for_each(|node| node.start())?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    violations.extend(untyped(&calls, &moving, lost_at));
    violations.extend(without_replay(&calls, &moving, lost_at));
    violations.extend(disturbed(testbed, &elsewhere, &others, lost_at));
    let affected = in_flight(&calls, &moving, lost_at);
    let validity = Validity::when(affected >= moving.len(), || format!("{affected} calls were in flight"));
    Ok(RunReport::new(validity, violations)
        .measured("connect pause", [pause])
        .measured("device back", testbed.back_after(&moving, lost_at)))
}

/// Waits until each zone has one voter, and returns the names of the nodes in the zone `LOST`.
async fn nodes_of_lost_zone(testbed: &TestBed) -> anyhow::Result<Vec<String>> {
    let by = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    wait_until("each zone has one voter", HEAL_TIMEOUT, async || {
        let nodes = by.api()?.nodes().await?;
        let votes = |node: &&Node| node.role() != NodeRole::Learner;
        let mut zones: Vec<&str> = nodes.iter().filter(votes).map(|node| node.zone.as_str()).collect();
        zones.sort_unstable();
        ensure!(zones == ["a", "b", "c"], "the voters are in {zones:?}");
        let lost = nodes.iter().filter(|node| node.zone == LOST);
        Ok(lost.map(|node| node.name.clone()).collect())
    })
    .await
}
