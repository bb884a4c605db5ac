//! Tests calls and device commands to MQTT devices, and their outcomes.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{CommandClient, MqttConnect, MqttDevice, command_to, refusal};
use rollcall_proto::api::{CommandState, InvokeRequest, SendCommandRequest};

use super::{CLUSTER, request};

#[tokio::test(flavor = "multi_thread")]
async fn failures_report_whether_the_device_ran_the_call() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (holder, origin) = (&cluster.nodes[0], &cluster.nodes[1]);
    let connect = MqttConnect::new("outcomes", "outcomes?capacity=16&max_packet=256");
    let mut device = MqttDevice::attach(holder.mqtt_socket().await?, connect).await?;
    let failure = |result| refusal(result).map(|failure| format!("{} {}", failure.reason, failure.outcome));

    let too_large = origin.api()?.call(request("outcomes", "a", vec![0; 256])).await;
    assert_eq!(failure(too_large)?, "PAYLOAD_TOO_LARGE NOT_EXECUTED");
    let wildcard = origin.api()?.call(request("outcomes", "a+b", "")).await;
    assert_eq!(failure(wildcard)?, "ACTION_UNKNOWN NOT_EXECUTED");

    let oversized = vec![0; 16 * 1024 * 1024 + 1];
    for (topic, payload, expected) in [
        ("error", &b"no paper"[..], "DEVICE_ERROR EXECUTED"),
        ("busy", b"", "DEVICE_BUSY NOT_EXECUTED"),
        ("reply", &oversized, "PAYLOAD_TOO_LARGE EXECUTED"),
    ] {
        let result = origin.start_call(request("outcomes", "a", ""))?;
        let id = device.called().await?.id;
        device.publish(&format!("{topic}/{id}"), payload).await?;
        assert_eq!(failure(result.await?)?, expected);
    }

    let timeout = Duration::from_secs(2).try_into().ok();
    let unanswered =
        holder.start_call(InvokeRequest { timeout, connect_wait: None, ..request("outcomes", "a", "") })?;
    device.called().await?;
    assert_eq!(failure(unanswered.await?)?, "DEADLINE UNKNOWN");

    let interrupted = origin.start_call(request("outcomes", "a", ""))?;
    device.called().await?;
    drop(device);
    assert_eq!(failure(interrupted.await?)?, "DEVICE_LOST UNKNOWN");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_device_echoes_concurrent_large_calls() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let connect = MqttConnect::new("large", "large?capacity=16");
    let mut device = MqttDevice::attach(cluster.nodes[0].mqtt_socket().await?, connect).await?;
    let payloads = [1, 2, 3].map(|byte| vec![byte; 6_000_000]);
    let results =
        payloads.iter().map(|payload| cluster.nodes[1].start_call(request("large", "echo", payload.clone())));
    let results = results.collect::<anyhow::Result<Vec<_>>>()?;
    // The device does not read while it writes, so the node must.
    for _ in &payloads {
        let call = device.called().await?;
        device.echo(&call).await?;
    }
    for (result, payload) in results.into_iter().zip(payloads) {
        ensure!(result.await??.payload == payload, "the reply differs from the payload");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idempotent_command_is_delivered_and_keeps_its_id_across_connections() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let address = cluster.nodes[0].mqtt_socket().await?;
    let connect = MqttConnect::new("commanded", "commanded");
    let device = MqttDevice::attach(address, connect).await?;
    drop(device);
    super::status_shows(&cluster.nodes[0], "commanded", "offline").await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let command = commands
        .store(SendCommandRequest { idempotent: true, ..command_to("commanded", "commanded", "reboot") })
        .await?;

    let first = MqttDevice::attach(address, connect).await?.called().await?;
    let mut device = MqttDevice::attach(address, connect).await?;
    let second = device.called().await?;
    assert_eq!((&second, second.action.as_str()), (&first, "reboot"));
    device.echo(&second).await?;
    commands.until(&command, CommandState::Succeeded).await?;
    cluster.finish().await
}
