//! Tests how the sessions of MQTT devices end, and what operators and subscribers then see.

use anyhow::ensure;
use rollcall_cluster_tests::{
    HEAL_TIMEOUT, MqttConnect, MqttDevice, SPREAD_TIMEOUT, Subscriber, counted, refusal, wait_until,
};
use rollcall_proto::api::{InvokeRequest, NodeState};

use super::{CLUSTER, plan, request, status_shows};

#[tokio::test(flavor = "multi_thread")]
async fn status_and_will_reflect_why_a_session_ended() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (holder, other) = (&cluster.nodes[0], &cluster.nodes[1]);
    let address = holder.mqtt_socket().await?;
    let mut wills = Subscriber::to_topic(holder, "ends", "gone").await?;
    let attach = async |device_id| MqttDevice::attach(address, MqttConnect::new(device_id, "ends")).await;

    let mut device = attach("ends-left").await?;
    status_shows(other, "ends-left", "mqtt3").await?;
    device.send(&[0xe0, 0]).await?;
    status_shows(other, "ends-left", "the agent closed the session").await?;

    let replaced = attach("ends-twice").await?;
    let device = attach("ends-twice").await?;
    replaced.closed().await?;
    let disconnected = holder.cli(&["devices", "disconnect", "ends-twice"]).await?;
    ensure!(disconnected.code == Some(0), "{disconnected:?}");
    device.closed().await?;
    status_shows(other, "ends-twice", "an operator disconnected the device").await?;

    // None of the above has published a will.
    drop(attach("ends-lost").await?);
    assert_eq!(wills.next().await?.device_id, "ends-lost");
    status_shows(other, "ends-lost", "the connection was lost").await?;

    let mut device = attach("ends-garbage").await?;
    device.send(&[0, 0]).await?;
    device.closed().await?;
    assert_eq!(wills.next().await?.device_id, "ends-garbage");
    status_shows(other, "ends-garbage", "violated the protocol").await?;

    let connect = MqttConnect { keep_alive: 1, ..MqttConnect::new("ends-silent", "ends") };
    let (device, _) = MqttDevice::connect(address, &connect.bytes()).await?;
    device.closed().await?;
    assert_eq!(wills.next().await?.device_id, "ends-silent");
    status_shows(other, "ends-silent", "the device sent nothing").await?;
    holder.logged("exceeded its keep-alive interval of 1 s").await?;
    counted(holder, r#"rollcall_mqtt_disconnects_total{why="silent"}"#, SPREAD_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_node_finishes_running_calls_before_it_disconnects() -> anyhow::Result<()> {
    let cluster = plan(1).flag("drain-grace", "15s").start().await?;
    let node = &cluster.nodes[0];
    let address = node.mqtt_socket().await?;
    let idle = MqttDevice::attach(address, MqttConnect::new("idle", "idle")).await?;
    let mut busy = MqttDevice::attach(address, MqttConnect::new("busy", "busy")).await?;
    let result = node.start_call(request("busy", "echo", "done"))?;
    let call = busy.called().await?;

    let finish = async {
        idle.closed().await?;
        busy.ping().await?;
        busy.echo(&call).await?;
        busy.closed().await
    };
    let (status, ()) = tokio::try_join!(node.stop(), finish)?;
    ensure!(status.success(), "the node exited with {status}");
    assert_eq!(result.await??.payload, "done");
    cluster.finish().await
}

/// A node that has lost its lease registers a session again only after a sign of life, which it
/// cannot request from an MQTT client.
#[tokio::test(flavor = "multi_thread")]
async fn devices_are_callable_again_after_their_holder_lost_its_lease() -> anyhow::Result<()> {
    let cluster = plan(3).start().await?;
    let (origin, holder, _) = cluster.leader_and_two_others().await?;
    let address = holder.mqtt_socket().await?;
    let idle = MqttDevice::attach(address, MqttConnect::new("idle", "idle")).await?;
    let mut active = MqttDevice::attach(address, MqttConnect::new("active", "active")).await?;
    let api = origin.api()?;

    holder.pause()?;
    wait_until("the holder is down", HEAL_TIMEOUT, async || {
        let nodes = api.nodes().await?;
        ensure!(nodes.iter().any(|node| node.state() == NodeState::Down), "{nodes:?}");
        Ok(())
    })
    .await?;
    let failure =
        refusal(api.call(InvokeRequest { connect_wait: None, ..request("active", "echo", "") }).await)?;
    assert_eq!(failure.outcome, "NOT_EXECUTED");
    holder.resume()?;

    wait_until("the active device has a session", HEAL_TIMEOUT, async || {
        active.ping().await?;
        ensure!(api.device("active").await?.session.is_some(), "it has none");
        Ok(())
    })
    .await?;
    let result = origin.start_call(request("active", "echo", "back"))?;
    let call = active.called().await?;
    active.echo(&call).await?;
    assert_eq!(result.await??.payload, "back");
    idle.closed().await?;
    cluster.finish().await
}
