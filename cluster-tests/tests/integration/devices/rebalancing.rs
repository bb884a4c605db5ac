//! Tests that rebalancing moves devices from a node with too many devices to nodes with fewer.

use std::collections::BTreeMap;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, TestDevice, call, wait_until,
};
use serde_json::Value;

const DEVICES: u64 = 30;
/// The number of calls through each node, large enough that random variation does not look like an
/// imbalance.
const CALLS_EACH: u64 = 200;

#[tokio::test(flavor = "multi_thread")]
async fn rebalance_moves_surplus_devices_without_failing_calls() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).advertised().start().await?;
    let one = cluster.node("n1")?;
    let devices = crowd(&cluster, DEVICES).await?;
    let planned = rebalance(&one, &["--dry-run"]).await?;
    ensure!(
        column(&planned, "before") == [30, 0, 0] && column(&planned, "surplus") == [20, 0, 0],
        "{planned}"
    );
    ensure!(column(&planned, "after") == [30, 0, 0], "dry run moved devices: {planned}");

    let api = one.api()?;
    let (stop, mut stopped) = tokio::sync::watch::channel(false);
    let calling = tokio::spawn(async move {
        let mut calls = 0;
        while !*stopped.borrow_and_update() {
            api.call(call("crowd", "echo")).await?;
            calls += 1;
        }
        anyhow::Ok(calls)
    });
    let moved = rebalance(&one, &["--rate", "10"]).await?;
    stop.send_replace(true);
    let calls: u64 = calling.await??;
    ensure!(calls > 20, "too few calls during the rebalance: {calls}");
    ensure!(column(&moved, "after").iter().all(|held| *held <= 12), "{moved}");
    even(&one, DEVICES).await?;
    let again = rebalance(&one, &[]).await?;
    ensure!(column(&again, "surplus") == [0, 0, 0], "{again}");
    drop(devices);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn auto_rebalance_gives_new_node_equal_devices_and_calls() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).advertised().flag("rebalance", "auto").flag("rebalance-rate", "20");
    let mut cluster = plan.start().await?;
    let devices = crowd(&cluster, 40).await?;
    let one = cluster.node("n1")?;
    even(&one, 40).await?;
    let fourth = cluster.add_node()?;
    fourth.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    wait_until("all four nodes hold a similar number of devices", 2 * HEAL_TIMEOUT, async || {
        let nodes = one.api()?.nodes().await?;
        let held: Vec<u64> = nodes.iter().map(|node| node.sessions).collect();
        ensure!(held.len() == 4 && held.iter().sum::<u64>() == 40, "{held:?}");
        ensure!(held.iter().all(|held| within_a_fifth(*held, 10)), "{held:?}");
        Ok(())
    })
    .await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let mut answered: BTreeMap<String, u64> = BTreeMap::new();
    let apis = cluster.nodes.iter().map(|node| node.api()).collect::<anyhow::Result<Vec<_>>>()?;
    for _ in 0..CALLS_EACH {
        for api in &apis {
            *answered.entry(api.call(call("crowd", "echo")).await?.node).or_default() += 1;
        }
    }
    let is_balanced = answered.values().all(|calls| within_a_fifth(*calls, CALLS_EACH));
    ensure!(answered.len() == 4 && is_balanced, "{answered:?}");
    drop(devices);
    cluster.finish().await
}

fn within_a_fifth(count: u64, share: u64) -> bool {
    count.abs_diff(share) * 5 <= share
}

/// Attaches `count` devices that have the addresses of all nodes and connect to the first.
async fn crowd(cluster: &Cluster, count: u64) -> anyhow::Result<Vec<TestDevice>> {
    let mut devices = Vec::new();
    for number in 0..count {
        let builder = DeviceBuilder::new(&format!("crowd-{number}"), "crowd").capacity(4);
        devices.push(builder.attach(&cluster.device_urls()).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(devices)
}

async fn rebalance(node: &Node, more: &[&str]) -> anyhow::Result<Value> {
    node.cli(&[&["rebalance", "--output", "json"], more].concat()).await?.json()
}

fn column(answer: &Value, name: &str) -> Vec<u64> {
    let nodes = answer["nodes"].as_array().cloned().unwrap_or_default();
    nodes.iter().map(|node| node[name].as_u64().unwrap_or_default()).collect()
}

/// Waits until all devices are connected and no node holds more than 1.2 times the average number
/// of devices.
async fn even(node: &Node, devices: u64) -> anyhow::Result<()> {
    wait_until("all devices are connected and evenly distributed", 2 * HEAL_TIMEOUT, async || {
        let nodes = node.api()?.nodes().await?;
        let held: Vec<u64> = nodes.iter().map(|node| node.sessions).collect();
        let max_per_node = devices.div_ceil(held.len() as u64) * 6 / 5;
        ensure!(
            held.iter().sum::<u64>() == devices && held.iter().all(|held| *held <= max_per_node),
            "{held:?}"
        );
        Ok(())
    })
    .await
}
