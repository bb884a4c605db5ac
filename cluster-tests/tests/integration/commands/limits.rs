//! Tests that device commands beyond a storage limit are rejected immediately.

use anyhow::ensure;
use rollcall_cluster_tests::{
    ClusterPlan, CommandClient, DeviceBuilder, SPREAD_TIMEOUT, SharedCluster, command_to, refusal,
};
use rollcall_proto::api::{CommandState, SendCommandRequest};
use rollcall_registry::limits::COMMANDS_OF_DEVICE;
use tonic::Code;

const GROUP: &str = "limits";

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(1));

#[tokio::test(flavor = "multi_thread")]
async fn device_command_limit_rejects_until_commands_finish() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = || DeviceBuilder::new("full", GROUP);
    device().attach(&cluster.device_urls()).await?.shutdown().await;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let next = || command_to("full", GROUP, "echo");
    let first = commands.store(next()).await?;
    for _ in 1..COMMANDS_OF_DEVICE {
        commands.store(next()).await?;
    }
    let refused = refusal(commands.send(next()).await)?;
    ensure!(
        (refused.code, refused.reason.as_str()) == (Code::ResourceExhausted, "TOO_MANY_COMMANDS"),
        "{refused:?}"
    );

    let awake = device().attach(&cluster.device_urls()).await?;
    commands.until_within(&first, CommandState::Succeeded, SPREAD_TIMEOUT).await?;
    let last = commands.store(next()).await?;
    commands.until(&last, CommandState::Succeeded).await?;
    ensure!(
        awake.started() == COMMANDS_OF_DEVICE + 1,
        "unexpected number of started commands: {}",
        awake.started()
    );
    awake.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_requests_are_rejected_with_specific_reasons() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let known = DeviceBuilder::new("known", GROUP).attach(&cluster.device_urls()).await?;
    let to = |device: &str| command_to(device, GROUP, "echo");
    let other_group = SendCommandRequest { group: "other".into(), ..to("known") };
    let large = SendCommandRequest { payload: vec![0; 64 * 1024 + 1].into(), ..to("known") };
    let often = SendCommandRequest { max_attempts: 101, ..to("known") };
    let named = |action: &str| SendCommandRequest { key: "k".into(), ..command_to("known", GROUP, action) };
    let first = commands.store(named("echo")).await?;
    ensure!(
        commands.store(named("echo")).await? == first,
        "repeated request should return the same command ID"
    );
    for (request, code, reason) in [
        (to("nobody"), Code::NotFound, "NO_DEVICE"),
        (other_group, Code::NotFound, "NO_DEVICE"),
        (large, Code::OutOfRange, "PAYLOAD_TOO_LARGE"),
        (often, Code::InvalidArgument, "INVALID_ARGUMENT"),
        (named("sleep"), Code::AlreadyExists, "REQUEST_ID_CONFLICT"),
    ] {
        let refused = refusal(commands.send(request).await)?;
        ensure!((refused.code, refused.reason.as_str()) == (code, reason), "{refused:?}");
    }
    for id in ["1", "", "x"] {
        let refused = refusal(commands.cancel(id).await)?;
        ensure!(
            (refused.code, refused.reason.as_str()) == (Code::NotFound, "UNKNOWN_COMMAND"),
            "{refused:?}"
        );
    }
    let empty = commands.send(command_to("", "nobody-is-here", "echo")).await?;
    ensure!((empty.commands, empty.refused) == (0, 0), "{empty:?}");
    known.shutdown().await;
    cluster.finish().await
}
