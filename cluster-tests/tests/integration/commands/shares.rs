//! Tests that a namespace's quotas limit its stored and in-flight device commands.

use anyhow::ensure;
use futures::future::join_all;
use rollcall_cluster_tests::{Cluster, CommandClient, DeviceBuilder, command_to};
use rollcall_proto::api::{CommandState, GroupPolicy, Quotas, SendCommandRequest};
use tonic::Code;

use super::set_policy;

const GROUP: &str = "shares";

fn quotas(quotas: Quotas) -> GroupPolicy {
    GroupPolicy { namespace: "default".into(), quotas: Some(quotas), ..GroupPolicy::default() }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_cannot_exceed_storage_quota() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    for namespace in ["default", "other"] {
        node.cli(&["devices", "create", "away", "--group", GROUP, "--namespace", namespace]).await?;
    }
    set_policy(node, quotas(Quotas { command_bytes: Some(35_000), ..Quotas::default() })).await?;
    let commands = CommandClient::of(node)?;
    let large =
        || SendCommandRequest { payload: vec![0; 10_000].into(), ..command_to("away", GROUP, "echo") };
    let results = join_all((0..20).map(|_| commands.send(large()))).await;
    let stored: Vec<_> = results.iter().flatten().filter_map(|sent| sent.command.as_ref()).collect();
    ensure!(stored.len() == 3, "{results:?}");
    for refused in results.iter().filter_map(|result| result.as_ref().err()) {
        let is_explained =
            ["`default`", "35000", "command_bytes"].iter().all(|part| refused.message().contains(part));
        ensure!(refused.code() == Code::ResourceExhausted && is_explained, "{refused:?}");
    }
    commands.store(SendCommandRequest { namespace: "other".into(), ..large() }).await?;
    commands.cancel(&stored[0].command_id).await?;
    commands.store(large()).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_over_in_flight_quota_wait_for_slot() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let first = DeviceBuilder::new("first", GROUP).attach(&cluster.device_urls()).await?;
    let second = DeviceBuilder::new("second", GROUP).attach(&cluster.device_urls()).await?;
    set_policy(&cluster.nodes[0], quotas(Quotas { commands_in_flight: Some(1), ..Quotas::default() }))
        .await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let slow = SendCommandRequest { payload: "1000".into(), ..command_to("first", GROUP, "sleep") };
    let slow = commands.store(slow).await?;
    let quick = commands.store(command_to("second", GROUP, "echo")).await?;
    commands.until(&quick, CommandState::Succeeded).await?;
    let slow = commands.get(&slow).await?;
    ensure!(
        slow.state() == CommandState::Succeeded,
        "first command should finish before the second is sent: {slow:?}"
    );
    first.shutdown().await;
    second.shutdown().await;
    cluster.finish().await
}
