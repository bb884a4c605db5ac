//! Tests that each connect and disconnect is published once per cluster, with its reason, even when
//! a node fails.

use std::{sync::Arc, time::Duration};

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, DeviceBuilder, Node, SPREAD_TIMEOUT, Subscriber, TestDevice, wait_until,
};
use rollcall_proto::api::{DisconnectDeviceRequest, DisconnectReason, Event};
use tokio::time::timeout;

const GROUP: &str = "presence";
const DEVICES: usize = 40;
/// Long enough for a duplicate event from another node to arrive.
const SILENCE: Duration = Duration::from_millis(500);

async fn subscribe(nodes: &[Arc<Node>], topic: &str) -> anyhow::Result<Vec<Subscriber>> {
    let mut subscribers = Vec::new();
    for node in nodes {
        subscribers.push(Subscriber::to_topic(node, GROUP, topic).await?);
    }
    Ok(subscribers)
}

async fn is_silent(subscriber: &mut Subscriber) -> anyhow::Result<()> {
    let more = timeout(SILENCE, subscriber.next()).await;
    ensure!(more.is_err(), "{subscriber:?} received an unexpected event: {more:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn connects_and_disconnects_are_published_with_reason() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let mut subscribers = subscribe(&cluster.nodes, "rollcall.*").await?;
    let (node, other) = (&cluster.nodes[0], cluster.nodes[1].api()?);
    let device = DeviceBuilder::new("d", GROUP).attach(&[node.device_url()]).await?;
    let (_, first) = device.attached(SPREAD_TIMEOUT).await?;
    // The agent reconnects automatically.
    let request = DisconnectDeviceRequest { device_id: "d".into(), epoch: first, ..Default::default() };
    other.registry.clone().disconnect_device(request).await?;
    let mut received = Vec::new();
    for subscriber in &mut subscribers {
        received.push(subscriber.take(3).await?);
    }
    // Wait for the agent to reattach before shutting it down. Subscribers may receive the connect
    // event before the agent receives its new session, and until then the agent cannot detach
    // cleanly.
    wait_until("the device has reattached", SPREAD_TIMEOUT, async || {
        ensure!(device.attached(SPREAD_TIMEOUT).await?.1 > first, "device still has its first session");
        Ok(())
    })
    .await?;
    device.shutdown().await;
    for (events, subscriber) in received.iter_mut().zip(&mut subscribers) {
        events.push(subscriber.next().await?);
        is_silent(subscriber).await?;
        let seen = |event: &Event| (event.topic.clone(), event.disconnect_reason());
        let (connected, disconnected) = ("rollcall.connected", "rollcall.disconnected");
        let expected = [
            (connected, DisconnectReason::Unspecified),
            (disconnected, DisconnectReason::Operator),
            (connected, DisconnectReason::Unspecified),
            (disconnected, DisconnectReason::Left),
        ];
        let expected = expected.map(|(topic, reason)| (topic.to_owned(), reason));
        ensure!(events.iter().map(seen).eq(expected), "{events:?}");
        ensure!(events.iter().all(|event| event.node == node.name && event.groups == [GROUP]), "{events:?}");
        ensure!(events[0].epoch == first && events[1].epoch == first, "{events:?}");
        ensure!(events[2].epoch > first && events[3].epoch == events[2].epoch, "{events:?}");
    }
    drop(subscribers);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_loss_publishes_one_disconnect_per_device() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, lost, other) = cluster.leader_and_two_others().await?;
    let mut devices: Vec<TestDevice> = Vec::new();
    for number in 0..DEVICES {
        let device = DeviceBuilder::new(&format!("d-{number:02}"), GROUP);
        devices.push(device.attach(&[lost.device_url()]).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut subscribers = subscribe(&[leader, other], "rollcall.disconnected").await?;
    lost.kill9()?;
    for subscriber in &mut subscribers {
        let events = subscriber.take(DEVICES).await?;
        let is_lost = |event: &Event| event.disconnect_reason() == DisconnectReason::NodeLost;
        ensure!(events.iter().all(|event| is_lost(event) && event.node == lost.name), "{events:?}");
        let mut names: Vec<_> = events.into_iter().map(|event| event.device_id).collect();
        names.sort_unstable();
        ensure!(names == Vec::from_iter((0..DEVICES).map(|number| format!("d-{number:02}"))), "{names:?}");
        is_silent(subscriber).await?;
    }
    drop((subscribers, devices));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn disconnects_are_published_when_node_and_successor_both_fail() -> anyhow::Result<()> {
    let cluster = Cluster::start(5).await?;
    let mut nodes = cluster.nodes[0].api()?.nodes().await?;
    nodes.sort_by_key(|node| node.node_id);
    // When a node is lost, another node (its successor) publishes the disconnect events of its
    // devices. Kill the two nodes with the lowest IDs, because each is the other's successor.
    let lost = [cluster.node(&nodes[0].name)?, cluster.node(&nodes[1].name)?];
    let mut devices = Vec::new();
    for node in &lost {
        devices.push(DeviceBuilder::new(&node.name, GROUP).attach(&[node.device_url()]).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut subscriber =
        Subscriber::to_topic(&*cluster.node(&nodes[4].name)?, GROUP, "rollcall.disconnected").await?;
    lost.iter().try_for_each(|node| node.pause())?;
    drop(devices);
    lost.iter().try_for_each(|node| node.kill9())?;
    let events = subscriber.take(2).await?;
    ensure!(events[0].device_id != events[1].device_id, "{events:?}");
    is_silent(&mut subscriber).await?;
    drop(subscriber);
    cluster.finish().await
}
