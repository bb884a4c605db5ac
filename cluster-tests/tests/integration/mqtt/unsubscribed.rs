//! Tests that group calls avoid a device that is connected but has no subscription.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{Cluster, MqttConnect, MqttDevice, Node, SPREAD_TIMEOUT, call, wait_until};
use rollcall_proto::api::InvokeRequest;
use tokio::task::JoinSet;

use super::plan;

/// Enough calls that a fair choice between two devices would pick each of them.
const CALLS_PER_NODE: usize = 20;

/// Attaches a subscribed device of `group` to the first node, and an unsubscribed one to `holder`.
async fn check(cluster: &Cluster, group: &str, holder: &Node) -> anyhow::Result<()> {
    let user_name = format!("{group}?capacity=8");
    let (early, late) = (format!("{group}-early"), format!("{group}-late"));
    let address = cluster.nodes[0].mqtt_socket().await?;
    let mut responders = JoinSet::new();
    responders.spawn(MqttDevice::attach(address, MqttConnect::new(&early, &user_name)).await?.echo_forever());
    let connect = MqttConnect::new(&late, &user_name).bytes();
    let (mut unsubscribed, code) = MqttDevice::connect(holder.mqtt_socket().await?, &connect).await?;
    assert_eq!(code, 0);
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    for node in &cluster.nodes {
        let api = node.api()?;
        for number in 0..CALLS_PER_NODE {
            let reply = api.echo(group, "").await.with_context(|| format!("call {number}"))?;
            assert_eq!(reply.device_id, early);
        }
    }

    unsubscribed.subscribe().await?;
    responders.spawn(unsubscribed.echo_forever());
    let api = holder.api()?;
    wait_until("the second device gets a group call", SPREAD_TIMEOUT, async || {
        let reply = api.echo(group, "").await?;
        ensure!(reply.device_id == late, "{} replied", reply.device_id);
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_calls_avoid_a_device_until_it_subscribes() -> anyhow::Result<()> {
    let cluster = plan(3).start().await?;
    check(&cluster, "together", &cluster.nodes[0]).await?;
    check(&cluster, "apart", &cluster.nodes[1]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn operators_see_that_a_device_has_not_subscribed() -> anyhow::Result<()> {
    let cluster = plan(2).start().await?;
    let connect = MqttConnect::new("board", "boards").bytes();
    let (mut device, _) = MqttDevice::connect(cluster.nodes[0].mqtt_socket().await?, &connect).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let shows = async |arguments: &[&str], text: &str| {
        let output = cluster.nodes[1].cli(arguments).await?;
        ensure!(output.stdout.contains(text), "{arguments:?}: {output:?}");
        Ok(())
    };
    shows(&["route", "explain", "board"], "has not subscribed").await?;
    shows(&["devices", "status", "board"], "unsubscribed").await?;
    shows(&["devices", "list", "--health", "unsubscribed"], "board").await?;
    device.subscribe().await?;
    shows(&["devices", "list", "--health", "ready"], "board").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_with_an_affinity_key_find_the_only_subscribed_device() -> anyhow::Result<()> {
    let cluster = plan(2).start().await?;
    let address = cluster.nodes[0].mqtt_socket().await?;
    let mut responders = JoinSet::new();
    responders
        .spawn(MqttDevice::attach(address, MqttConnect::new("working", "boards")).await?.echo_forever());
    let mut unsubscribed = Vec::new();
    for number in 0..6 {
        let connect = MqttConnect::new(&format!("board-{number}"), "boards").bytes();
        unsubscribed.push(MqttDevice::connect(address, &connect).await?);
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for key in 0..8 {
        let request = InvokeRequest { affinity_key: key.to_string(), ..call("boards", "echo") };
        assert_eq!(cluster.nodes[1].api()?.call(request).await?.device_id, "working");
    }
    cluster.finish().await
}
