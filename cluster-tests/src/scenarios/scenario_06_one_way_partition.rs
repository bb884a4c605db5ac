//! Scenario 6: one node's outgoing packets to its peers and devices are dropped, while incoming
//! packets still arrive. The other nodes must take over its devices, with at most one unnecessary
//! election.
//!
//! As in scenario 5, the partition produces no stale forwards. Early forwards arrive while the node
//! still has its lease and devices, and its peers stop sending once the links time out. Fencing is
//! therefore tested through the node's local callers.

use std::time::Duration;

use anyhow::ensure;
use futures::FutureExt;
use rand::Rng;
use rollcall_proto::api::NodeState;
use rollcall_registry::limits::LEASE_TTL;

use super::{
    RunReport, Scenario, Validity,
    bystanders::disturbed,
    isolated_node::{has_to_fence, stay_apart},
    loss_detection::{TARGETS, open_loop_calls},
    scenario_03_holder_killed::untyped,
};
use crate::{
    HEAL_TIMEOUT, Loss,
    history::{CallOutcome, CallRecord, Ending},
    invariants::{Violation, fenced_delivers_nothing},
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

/// How long the partition lasts after the node is marked down and its devices have moved.
const PARTITION_DURATION: Duration = Duration::from_secs(2);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 6,
    event: "one-way partition",
    environments: &[Environment::OwnNetwork, Environment::OwnNetworkFenced],
    valid_runs_wanted: 20,
    targets: &TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let partitioned = if testbed.rng.random() { leader.clone() } else { testbed.follower().await? };
    let needed = u64::from(partitioned.name == leader.name);
    let (others, elsewhere) = (testbed.others(&partitioned), testbed.devices_not_on(&partitioned.name));
    let before = others[0].api()?.cluster().await?.term;
    let moving = testbed.devices_on(&partitioned.name);
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;

    let cut_at = testbed.journal.now();
    for listener in TestBed::addresses(&others).into_iter().chain([testbed.network()?.gateway()]) {
        testbed.network()?.lose(Loss::OneWay(partitioned.addresses.host, listener))?;
    }
    // The fault is fully in effect only after all `iptables` commands have finished.
    let (silent_at, fenced_from) = (testbed.journal.now(), testbed.background.journal.now() + LEASE_TTL);
    let open_loop = open_loop_calls(testbed, &others, &moving)?;
    let marked_down_at = wait_until("the partitioned node is marked down", HEAL_TIMEOUT, async || {
        let nodes = others[0].api()?.nodes().await?;
        let seen = nodes.iter().find(|node| node.name == partitioned.name).map(|node| node.state());
        ensure!(seen == Some(NodeState::Down), "{} is {seen:?}", partitioned.name);
        Ok(testbed.journal.now())
    })
    .await?;
    testbed.all_back(&moving, cut_at).await?;
    let moved_at = testbed.journal.now();
    let fenced = stay_apart(testbed, &partitioned, fenced_from, PARTITION_DURATION, open_loop).await?;
    testbed.network()?.heal()?;

    let mut violations = testbed.check(load).await;
    let after = others[0].api()?.cluster().await?.term;
    let elections = after.saturating_sub(before);
    if elections > needed + 1 {
        let what = format!("{elections} elections, expected {needed}: term changed from {before} to {after}");
        violations.push(Violation::of("at_most_one_extra_election", what));
    }
    // Check the other nodes' devices only if there was no extra election. Those nodes' leases
    // outlast one election, but not necessarily two.
    if elections <= needed {
        violations.extend(disturbed(testbed, &elsewhere, &others, cut_at));
    }
    // Check fencing on the background traffic: the node still has one connected device, and
    // forwarded calls can still reach the node.
    let background = testbed.background.journal.calls();
    violations.extend(fenced_delivers_nothing(
        &background,
        &testbed.background.journal.executions(),
        &[fenced],
    ));
    let local_calls = background.iter().filter(|call| call.through == partitioned.name);
    let refused =
        local_calls.filter(|call| call.ending().is_some_and(|end| end.known() == CallOutcome::NotExecuted));
    let refused = refused.count();
    let calls = testbed.journal.calls();
    violations.extend(untyped(&calls, &moving, cut_at));
    let to_moving = |call: &&CallRecord| call.sent_at > silent_at && moving.contains(&call.device_id);
    let (later, affected): (Vec<_>, Vec<_>) =
        calls.iter().filter(to_moving).partition(|call| call.sent_at > moved_at);
    let answered = later.iter().filter(|call| call.ending().is_some_and(Ending::is_reply)).count();
    let validity = Validity::when(
        !affected.is_empty() && answered > 0 && (refused > 0 || !has_to_fence(testbed)),
        || {
            let affected = format!(
                "{} calls overlapped the fault, {answered} replies after the devices moved",
                affected.len()
            );
            format!("{affected}, {refused} calls via the partitioned node were refused")
        },
    );
    Ok(RunReport::new(validity, violations)
        .loss_detection(&calls, &others, &partitioned, &moving, silent_at)
        .measured("given up by the others", [marked_down_at.saturating_sub(silent_at)])
        .measured("device back", testbed.back_after(&moving, cut_at))
        .counted(
            "elections that were not needed",
            usize::try_from(elections.saturating_sub(needed))?,
            usize::try_from(elections)?,
        ))
}
