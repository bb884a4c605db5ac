//! Tests that the idempotency key of a device command cannot be reused with a different payload,
//! and that a newly created cluster does not reuse the command IDs of an earlier one.

use anyhow::ensure;
use rollcall_cluster_tests::{Cluster, CommandClient, DeviceBuilder, command_to, refusal};
use rollcall_proto::api::SendCommandRequest;

const GROUP: &str = "identity";

#[tokio::test(flavor = "multi_thread")]
async fn new_cluster_does_not_reuse_command_ids() -> anyhow::Result<()> {
    let mut ids = Vec::new();
    for _ in 0..2 {
        let cluster = Cluster::start(1).await?;
        cluster.nodes[0].cli(&["devices", "create", "board", "--group", GROUP]).await?;
        let id = CommandClient::of(&cluster.nodes[0])?.store(command_to("board", GROUP, "echo")).await?;
        ids.push(id.parse::<u64>()?);
        cluster.finish().await?;
    }
    // IDs derived from the log index alone would differ by a few thousand at most.
    ensure!(ids[0].abs_diff(ids[1]) > 1 << 20 && ids.iter().all(|id| *id < 1 << 53), "{ids:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn reused_key_with_different_payload_stores_nothing() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    for device in ["known", "new"] {
        DeviceBuilder::new(device, GROUP).attach(&cluster.device_urls()).await?.shutdown().await;
    }
    let request = |device, payload: &'static str| SendCommandRequest {
        key: "config-7".into(),
        payload: payload.into(),
        ..command_to(device, GROUP, "echo")
    };
    commands.store(request("known", "wrong")).await?;
    let other_type = SendCommandRequest { content_type: "text/plain".into(), ..request("known", "wrong") };
    for conflicting in [request("known", "corrected"), request("", "corrected"), other_type] {
        let refused = refusal(commands.send(conflicting).await)?;
        ensure!(refused.reason == "REQUEST_ID_CONFLICT", "{refused:?}");
    }
    ensure!(commands.of_device("new").await?.is_empty(), "conflicting request stored a command");
    ensure!(
        commands.send(request("", "wrong")).await?.commands == 2,
        "same key and payload should not conflict"
    );

    for nobody in [&["dorrs", "echo"][..], &[GROUP, "echo", "--label", "site=nowhere"]] {
        let sent = cluster.nodes[0].cli(&[&["commands", "send"], nobody].concat()).await?;
        ensure!(sent.code == Some(1) && sent.stderr.contains("has no device"), "{sent:?}");
    }
    cluster.finish().await
}
