//! Tests killing all nodes simultaneously. After a restart, the replicas must agree and contain
//! every acknowledged write.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, ensure};
use futures::{StreamExt, TryStreamExt, stream};
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, HEAL_TIMEOUT, Node, RawDevice, RawProfile, SPREAD_TIMEOUT, wait_until,
};
use rollcall_proto::api::ListDevicesRequest;
use tokio::task::JoinSet;

/// `CONNECTIONS` connections attach `SLOTS` devices each, `CONCURRENT_CONNECTIONS` at a time. The test
/// lifts the connect rate, so it must limit its own load: thousands of simultaneous attaches can delay
/// the heartbeats of a debug build until its lease expires.
const CONNECTIONS: usize = 200;
const CONCURRENT_CONNECTIONS: usize = 3;
const SLOTS: usize = 50;

/// Attaches devices one after another over a single connection, until the node dies.
async fn keep_attaching(url: String, name: String) -> anyhow::Result<()> {
    let mut connection = RawDevice::handshake(&url).await?;
    for slot in 1.. {
        connection.attach(slot, &RawProfile::new(&format!("{name}-{slot:04}"), "churn")).await?;
    }
    Ok(())
}

/// Returns the IDs of the devices in the registry of `node`, in order.
async fn known(cluster: &Cluster, node: &str) -> anyhow::Result<Vec<String>> {
    let request = ListDevicesRequest { group: "churn".into(), page_size: 1_000, ..Default::default() };
    let page = cluster.node(node)?.api()?.registry.list_devices(request).await?.into_inner();
    Ok(page.devices.into_iter().map(|device| format!("{} {:?}", device.device_id, device.session)).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_agree_after_all_nodes_crash_during_writes() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    for round in 0..6 {
        let mut churn = JoinSet::new();
        for node in &cluster.nodes {
            for lane in 0..2 {
                churn.spawn(keep_attaching(node.device_url(), format!("r{round}-{}-{lane}", node.name)));
            }
        }
        tokio::time::sleep(Duration::from_millis(80 + 17 * round)).await;
        cluster.nodes.iter().try_for_each(|node| node.kill9())?;
        churn.shutdown().await;
        cluster.nodes.iter().try_for_each(|node| node.start())?;
        cluster.settled(HEAL_TIMEOUT).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        wait_until("the replicas agree", SPREAD_TIMEOUT, async || {
            let first = known(&cluster, "n1").await?;
            for node in ["n2", "n3"] {
                let other = known(&cluster, node).await?;
                let differing = first.iter().zip(&other).find(|(one, other)| one != other);
                ensure!(
                    first == other,
                    "replicas differ: n1 has {} devices, {node} has {}, first difference: {differing:?}",
                    first.len(),
                    other.len()
                );
            }
            Ok(())
        })
        .await?;
    }
    // On restart, a node loads the member list from disk before its own identity is established.
    // Check that no node mistook itself for a peer and opened a link to itself.
    for node in &cluster.nodes {
        let metrics = node.metrics().await?;
        let itself = format!("rollcall_link_up{{peer=\"{}\"}}", node.name);
        ensure!(!metrics.contains(&itself), "{} has a link to itself", node.name);
        ensure!(metrics.contains("rollcall_link_up{peer="), "{} has no peers", node.name);
    }
    cluster.finish().await
}

/// Returns the IDs of all devices in `group`, reading every page of the list.
async fn all_of(node: &Node, group: &str) -> anyhow::Result<BTreeSet<String>> {
    let (mut registry, mut names, mut page_token) = (node.api()?.registry, BTreeSet::new(), String::new());
    loop {
        let request =
            ListDevicesRequest { group: group.into(), page_size: 1_000, page_token, ..Default::default() };
        let page = registry.list_devices(request).await?.into_inner();
        names.extend(page.devices.into_iter().map(|device| device.device_id));
        page_token = page.next_page_token;
        if page_token.is_empty() {
            return Ok(names);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn acknowledged_attaches_survive_crash_of_all_nodes() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("connect-rate", "10000").start().await?;
    let opening = (0..CONNECTIONS).map(|connection| {
        let url = cluster.nodes[connection % cluster.nodes.len()].device_url();
        let names = (0..SLOTS).map(move |slot| format!("many-{connection}-{slot}"));
        async move {
            let profiles: Vec<_> = names.map(|name| RawProfile::new(&name, "many")).collect();
            let mut device = RawDevice::handshake(&url).await?;
            device
                .attach_all(&profiles)
                .await
                .with_context(|| format!("failed to attach the devices of connection {connection}"))?;
            anyhow::Ok((device, profiles))
        }
    });
    let opened: Vec<_> = stream::iter(opening).buffer_unordered(CONCURRENT_CONNECTIONS).try_collect().await?;
    // Killing a process does not discard the kernel's page cache, so this does not test fsync.
    // `mutations::missing_fsync_is_caught` covers that.
    cluster.nodes.iter().try_for_each(|node| node.kill9())?;
    let opened = opened.into_iter().flat_map(|(_, profiles)| profiles);
    let acknowledged: BTreeSet<_> = opened.map(|profile| profile.device_id).collect();
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        let known = all_of(node, "many").await?;
        let lost = acknowledged.difference(&known);
        ensure!(known == acknowledged, "{} is missing {} acknowledged devices", node.name, lost.count());
    }
    cluster.finish().await
}
