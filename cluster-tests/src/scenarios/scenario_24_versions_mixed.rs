//! Scenario 24: some nodes are upgraded and rolled back under load, while others run the previous
//! version. Idempotent calls must succeed, and the feature level must not rise, since it cannot be
//! lowered. A node with a capped feature level simulates the previous version.

use std::{sync::Arc, time::Instant};

use anyhow::{Context, ensure};
use futures::FutureExt;
use rand::{Rng, seq::SliceRandom};
use rollcall_registry::model::feature_level::FeatureLevel;

use super::{
    RunReport, Scenario,
    scenario_10_rolling_restart::{MAKE_BEFORE_BREAK, report, restart},
};
use crate::{
    HEAL_TIMEOUT, Node,
    invariants::Violation,
    testbed::{Environment, LEVEL_BEFORE, LoadPlan, TestBed, connect_pause},
    wait_until,
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 24,
    event: "N and N-1 mixed, upgrade and rollback before the switch",
    environments: &[Environment::VersionBefore],
    valid_runs_wanted: 20,
    targets: &[MAKE_BEFORE_BREAK],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let mut nodes = testbed.cluster.running();
    nodes.shuffle(&mut testbed.rng);
    // Leave at least one node on the previous version, or the level would rise.
    let upgraded = nodes[..testbed.rng.random_range(1..nodes.len())].to_vec();
    wait_until("the cluster is at the previous version's feature level", HEAL_TIMEOUT, async || {
        let level = level(&nodes[0]).await?;
        ensure!(level == LEVEL_BEFORE, "feature level is {level}");
        Ok(())
    })
    .await?;
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(nodes.clone(), all).by_clients()).await?;

    let from = testbed.journal.now();
    let (mut took, mut violations) = (Vec::new(), Vec::new());
    for node in &upgraded {
        took.push(restart(testbed, node, &[], &mut violations).await?);
    }
    mixed(&nodes, &upgraded).await?;
    let mut connects = Vec::new();
    for node in &nodes {
        connects.push(connect_pause(node, Instant::now(), &format!("probe-{from:?}-{}", node.name)).await?);
    }
    for node in &upgraded {
        took.push(restart(testbed, node, testbed.environment().flags_at_start(), &mut violations).await?);
    }
    let until = testbed.journal.now();

    violations.extend(testbed.check(load).await);
    for node in &nodes {
        let now = level(node).await?;
        if now != LEVEL_BEFORE {
            let what = format!("{} reports feature level {now}, expected {LEVEL_BEFORE}", node.name);
            violations.push(Violation::of("the_level_waits_for_all", what));
        }
    }
    Ok(report(testbed, violations, took, from..until).measured("connect while mixed", connects))
}

/// Returns the cluster's feature level according to `node`.
async fn level(node: &Node) -> anyhow::Result<u32> {
    Ok(node.api()?.cluster().await?.feature_level)
}

/// Waits until every node reports that exactly the `upgraded` nodes support the newest feature
/// level.
async fn mixed(nodes: &[Arc<Node>], upgraded: &[Arc<Node>]) -> anyhow::Result<()> {
    wait_until("every node reports the mixed versions", HEAL_TIMEOUT, async || {
        for by in nodes {
            let seen = by.api()?.nodes().await?;
            for node in nodes {
                let known = seen.iter().find(|seen| seen.name == node.name).context("a node is missing")?;
                let newest = known.feature_level == FeatureLevel::NEWEST.0;
                let is_upgraded = upgraded.iter().any(|upgraded| upgraded.name == node.name);
                ensure!(newest == is_upgraded, "{} reports {known:?}", by.name);
            }
        }
        Ok(())
    })
    .await
}
