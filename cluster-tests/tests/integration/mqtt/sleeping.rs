//! Tests MQTT devices that sleep without disconnecting, or reconnect during a device command.

use std::time::{Duration, SystemTime};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    CommandClient, HEAL_TIMEOUT, MqttConnect, MqttDevice, Node, command_to, wait_until,
};
use rollcall_proto::api::{CommandState, InvokeRequest, SendCommandRequest};
use rollcall_testkit::link::{Link, LinkProfile};
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::{CLUSTER, doctor_shows, plan, request, status_shows};

fn short_command(name: &str, max_attempts: u32) -> SendCommandRequest {
    let timeout = Duration::from_secs(2).try_into().ok();
    SendCommandRequest { timeout, max_attempts, payload: "v2".into(), ..command_to(name, name, "configure") }
}

async fn attach(link: &Link, node: &Node, name: &str) -> anyhow::Result<MqttDevice> {
    MqttDevice::attach(link.route(node.mqtt_socket().await?)?, MqttConnect::new(name, name)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_calls_prefer_an_idle_device_to_a_silent_one() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let address = node.mqtt_socket().await?;
    let _asleep = MqttDevice::attach(address, MqttConnect::new("dozer", "dozers")).await?;
    let call =
        InvokeRequest { timeout: Duration::from_secs(2).try_into().ok(), ..request("dozers", "echo", "") };
    ensure!(node.api()?.call(call).await.is_err(), "the sleeping device has replied");
    status_shows(node, "dozer", "silent").await?;
    let awake = MqttDevice::attach(address, MqttConnect::new("awake", "dozers")).await?;
    let echoing = tokio::spawn(awake.echo_forever());
    for _ in 0..10 {
        assert_eq!(node.api()?.call(request("dozers", "echo", "")).await?.device_id, "awake");
    }
    echoing.abort();
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_command_is_repeated_when_a_device_behind_a_proxy_wakes() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let link = Link::new(LinkProfile::MOBILE);
    let _asleep = attach(&link, node, "sleeper").await?;
    let commands = CommandClient::of(node)?;
    let command =
        commands.store(SendCommandRequest { idempotent: true, ..short_command("sleeper", 2) }).await?;
    status_shows(node, "sleeper", "silent").await?;

    let timed_out = SystemTime::now();
    wait_until("the device has slept for longer than both attempts", HEAL_TIMEOUT, async || {
        let (_, status) =
            node.post_json("RegistryService/GetDeviceStatus", &json!({"device_id": "sleeper"})).await?;
        let heard = status["session"]["heard_time"].as_str().with_context(|| status.to_string())?;
        let heard = SystemTime::try_from(heard.parse::<prost_types::Timestamp>()?)?;
        assert!(heard < timed_out, "the node saw a device that sent nothing");
        ensure!(timed_out.elapsed()? > Duration::from_secs(4), "{status}");
        Ok(())
    })
    .await?;
    assert_eq!(commands.until(&command, CommandState::Queued).await?.attempts, 1);

    let mut awake = attach(&link, &cluster.nodes[1], "sleeper").await?;
    let call = awake.called().await?;
    awake.echo(&call).await?;
    commands.until(&command, CommandState::Succeeded).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_waits_for_a_device_behind_a_proxy_and_is_published_once() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let link = Link::new(LinkProfile::LAN);
    let connect = MqttConnect { keep_alive: 300, ..MqttConnect::new("napper", "napper") };
    let _asleep = MqttDevice::attach(link.route(node.mqtt_socket().await?)?, connect).await?;
    // Longer than a node assumes that a device listens after its last packet.
    sleep(Duration::from_secs(2)).await;
    let commands = CommandClient::of(node)?;
    let command = commands.store(command_to("napper", "napper", "reboot")).await?;
    // Longer than a TCP probe takes.
    sleep(Duration::from_secs(3)).await;
    assert_eq!(commands.until(&command, CommandState::Queued).await?.attempts, 0);

    attach(&link, node, "napper").await?.called().await?;
    let _rebooted = attach(&link, node, "napper").await?;
    let ended = commands.until(&command, CommandState::Failed).await?;
    ensure!(ended.attempts == 1 && format!("{:?}", ended.result).contains("Unknown"), "{ended:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_after_the_last_attempt_completes_the_command() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let link = Link::new(LinkProfile::LAN);
    let mut device = attach(&link, &cluster.nodes[0], "blocker").await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let command = commands.store(short_command("blocker", 1)).await?;
    let call = device.called().await?;
    commands.until(&command, CommandState::Failed).await?;
    device.echo(&call).await?;
    let ended = commands.until(&command, CommandState::Succeeded).await?;
    ensure!(format!("{:?}", ended.result).contains("v2"), "{ended:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_that_is_resent_to_another_node_prevents_a_second_run() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let link = Link::new(LinkProfile::POOR);
    let mut device = attach(&link, &cluster.nodes[0], "resender").await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let command = commands.store(command_to("resender", "resender", "dispense")).await?;
    let call = device.called().await?;
    drop(device);

    let address = link.route(cluster.nodes[1].mqtt_socket().await?)?;
    let (mut device, _) =
        MqttDevice::connect(address, &MqttConnect::new("resender", "resender").bytes()).await?;
    // The reply directly follows SUBSCRIBE, and takes a second to arrive.
    device.send(b"\x82\x0b\0\x01\0\x06call/#\0").await?;
    device.publish_with_id(&format!("reply/{}", call.id), 2, &[0; 4_000]).await?;
    device.subscribed().await?;
    device.acknowledged(2).await?;
    commands.until(&command, CommandState::Succeeded).await?;
    device.ping().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_client_that_reacts_to_its_replacement_is_a_clone() -> anyhow::Result<()> {
    let cluster = plan(2).start().await?;
    let addresses = [cluster.nodes[0].mqtt_socket().await?, cluster.nodes[1].mqtt_socket().await?];
    let attach =
        async |name, turn: usize| MqttDevice::attach(addresses[turn % 2], MqttConnect::new(name, name)).await;
    let mut abandoned = Vec::new();
    let mut rebooting = attach("rebooting", 0).await?;
    for turn in 1..10 {
        abandoned.push(attach("waking", turn).await?);
        let previous = std::mem::replace(&mut rebooting, attach("rebooting", turn).await?);
        previous.readable().await?;
        previous.reset()?;
    }
    let mut clone = attach("cloned", 0).await?;
    for turn in 1..6 {
        std::mem::replace(&mut clone, attach("cloned", turn).await?).closed().await?;
    }
    let doctor = doctor_shows(&cluster.nodes[1], &["1 device", "cloned", "taken over"]).await?;
    ensure!(!doctor.contains("waking") && !doctor.contains("rebooting"), "{doctor}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn sleeping_device_keeps_its_only_attempt() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let commands = CommandClient::of(node)?;
    let attach =
        async |name| MqttDevice::attach(node.mqtt_socket().await?, MqttConnect::new(name, name)).await;
    let check = async |name| {
        let mut device = attach(name).await?;
        sleep(Duration::from_secs(1)).await;
        device.sleep()?;
        let command = commands.store(short_command(name, 1)).await?;
        // Long enough for the command's timeout, and for the device to be parked.
        sleep(Duration::from_secs(6)).await;
        assert_eq!(commands.until(&command, CommandState::Queued).await?.attempts, 0);
        if name == "dozer-reconnects" {
            device = attach(name).await?;
        } else {
            device.wake()?;
        }
        let call = device.called().await?;
        device.echo(&call).await?;
        commands.until(&command, CommandState::Succeeded).await
    };
    tokio::try_join!(check("dozer-reconnects"), check("dozer-resumes"))?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_behind_a_backlog_that_outlasts_the_timeout_prevents_a_second_run() -> anyhow::Result<()> {
    const READINGS: u16 = 1_300;
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let link = Link::new(LinkProfile::POOR);
    let mut device = attach(&link, node, "hoarder").await?;
    let commands = CommandClient::of(node)?;
    let command = commands.store(short_command("hoarder", 2)).await?;
    let call = device.called().await?;

    let address = link.route(node.mqtt_socket().await?)?;
    let (mut device, _) =
        MqttDevice::connect(address, &MqttConnect::new("hoarder", "hoarder").bytes()).await?;
    device.send(b"\x82\x0b\0\x01\0\x06call/#\0").await?;
    for id in 1..=READINGS {
        device.publish_with_id("kwh", id, b"1").await?;
    }
    device.echo(&call).await?;
    device.subscribed().await?;
    for id in 1..=READINGS {
        device.acknowledged(id).await?;
    }
    commands.until(&command, CommandState::Succeeded).await?;
    device.ping().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn clones_without_qos_2_are_reported_behind_a_proxy_but_sleeping_devices_are_not() -> anyhow::Result<()>
{
    const PROXY_HEADER: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0c\x7f\0\0\x05\x7f\0\0\x01\x10\0\x10\0";
    let cluster = plan(1).flag("mqtt-trusted-proxies", "127.0.0.1/32").start().await?;
    let node = &cluster.nodes[0];
    let connect = async |name| {
        let bytes = [PROXY_HEADER, &MqttConnect::new(name, name).bytes()].concat();
        let (device, code) = MqttDevice::connect(node.mqtt_socket().await?, &bytes).await?;
        ensure!(code == 0, "{name} was refused with the code {code}");
        Ok(device)
    };
    let mut abandoned = vec![connect("waking").await?];
    let mut rebooting = connect("rebooting").await?;
    let mut clone = connect("cloned").await?;
    for _ in 0..3 {
        abandoned.push(connect("waking").await?);
        // The proxy closes this connection later, when the device has reset it.
        let _previous = std::mem::replace(&mut rebooting, connect("rebooting").await?);
        let replaced = std::mem::replace(&mut clone, connect("cloned").await?);
        timeout(HEAL_TIMEOUT, replaced.ping_until_closed()).await?;
    }
    let doctor = doctor_shows(node, &["cloned", "taken over"]).await?;
    ensure!(!doctor.contains("waking") && !doctor.contains("rebooting"), "{doctor}");
    cluster.finish().await
}
