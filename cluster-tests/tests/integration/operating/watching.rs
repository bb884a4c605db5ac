//! Tests that a watch resumes on another node after its node fails, and delivers every change once.

use std::time::Duration;

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cluster, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, TestDevice};
use rollcall_proto::api::{DeviceEventKind, WatchCursor, WatchDevicesRequest, WatchDevicesResponse};
use tonic::Streaming;

/// The number of devices, small enough that the registry returns their changes in one page. Paging
/// is invisible to a watcher, and the registry's own tests cover multiple pages.
const DEVICES: usize = 40;

async fn watch(
    node: &Node,
    after: Option<WatchCursor>,
) -> anyhow::Result<(Streaming<WatchDevicesResponse>, Option<WatchCursor>)> {
    let request = WatchDevicesRequest { group: "lost".into(), after, ..Default::default() };
    let mut changes = node.api()?.registry.watch_devices(request).await?.into_inner();
    let first = changes.message().await?.context("watch should begin with a cursor")?;
    Ok((changes, first.cursor))
}

/// Returns the next `wanted` disconnects, each with its cursor.
async fn ends(
    changes: &mut Streaming<WatchDevicesResponse>,
    wanted: usize,
) -> anyhow::Result<Vec<(String, WatchCursor)>> {
    let mut seen = Vec::new();
    while seen.len() < wanted {
        let change = tokio::time::timeout(HEAL_TIMEOUT, changes.message()).await;
        let change =
            change.with_context(|| format!("received only {} of {wanted} disconnects", seen.len()))??;
        let change = change.context("watch ended unexpectedly")?;
        ensure!(change.kind() == DeviceEventKind::Disconnected, "{change:?}");
        seen.push((
            change.device.context("change should contain a device")?.device_id,
            change.cursor.context("change should contain a cursor")?,
        ));
    }
    Ok(seen)
}

#[tokio::test(flavor = "multi_thread")]
async fn node_crash_disconnects_are_delivered_once_by_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (_, lost, other) = cluster.leader_and_two_others().await?;
    let mut devices: Vec<TestDevice> = Vec::new();
    for number in 0..DEVICES {
        devices
            .push(DeviceBuilder::new(&format!("d-{number:02}"), "lost").attach(&[lost.device_url()]).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (mut changes, start) = watch(&other, None).await?;
    lost.kill9()?;
    let seen = ends(&mut changes, DEVICES).await?;
    let names: Vec<_> = seen.iter().map(|(device_id, _)| device_id.clone()).collect();
    let expected: Vec<_> = (0..DEVICES).map(|number| format!("d-{number:02}")).collect();
    ensure!(names == expected, "{names:?}");
    ensure!(
        seen.iter().all(|(_, cursor)| cursor.index == seen[0].1.index),
        "all disconnects should come from one Raft entry: {seen:?}"
    );

    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in cluster.running() {
        for at in [0, 1, DEVICES / 2, DEVICES - 2] {
            let (mut changes, _) = watch(&node, Some(seen[at].1.clone())).await?;
            let rest = ends(&mut changes, DEVICES - at - 1).await?;
            ensure!(
                rest == seen[at + 1..],
                "{} resumed after change {at} with the wrong changes: {rest:?}",
                node.name
            );
        }
        let (mut changes, _) = watch(&node, seen.last().map(|(_, cursor)| cursor.clone())).await?;
        let more = tokio::time::timeout(Duration::from_millis(300), changes.message()).await;
        ensure!(more.is_err(), "{} sent an extra change: {more:?}", node.name);
        let (mut changes, _) = watch(&node, start.clone()).await?;
        ensure!(
            ends(&mut changes, DEVICES).await? == seen,
            "{} sent different changes from the initial cursor",
            node.name
        );
    }
    cluster.finish().await
}
