//! Tests that device commands are delivered in order soon after the device attaches, and end in the
//! expected state.

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    ClusterPlan, CommandClient, DeviceBuilder, HEAL_TIMEOUT, RawDevice, RawProfile, SPREAD_TIMEOUT,
    SharedCluster, command_to, wait_until,
};
use rollcall_proto::{
    api::{Command, CommandState, Outcome, SendCommandRequest, command::Result as StoredResult},
    device::attach_response::Frame as Down,
};

const GROUP: &str = "delivery";

/// Uses a short heartbeat interval and resume window to detect disconnected devices quickly.
static CLUSTER: SharedCluster =
    SharedCluster::new(|| ClusterPlan::of(3).flag("heartbeat-interval", "500ms").flag("resume-window", "4s"));

fn payload(request: SendCommandRequest, text: &str) -> SendCommandRequest {
    SendCommandRequest { payload: Bytes::copy_from_slice(text.as_bytes()), ..request }
}

fn failure(command: &Command) -> anyhow::Result<Outcome> {
    match &command.result {
        Some(StoredResult::Failure(failure)) => Ok(failure.outcome()),
        other => anyhow::bail!("expected a failure, got {other:?}"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queued_command_is_delivered_on_any_node() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (first, last) = (&cluster.nodes[0], &cluster.nodes[2]);
    let device = || DeviceBuilder::new("sleeper", GROUP);
    device().attach(&[first.device_url()]).await?.shutdown().await;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let commands = CommandClient::of(&cluster.nodes[1])?;
    let id = commands.store(payload(command_to("sleeper", GROUP, "echo"), "good morning")).await?;
    let waiting = commands.get(&id).await?;
    ensure!(waiting.state() == CommandState::Queued && waiting.attempts == 0, "{waiting:?}");

    let awake = device().attach(&[last.device_url()]).await?;
    let done = commands.until_within(&id, CommandState::Succeeded, SPREAD_TIMEOUT).await?;
    let Some(StoredResult::Response(answer)) = &done.result else {
        anyhow::bail!("command has no reply: {done:?}")
    };
    ensure!(answer.payload == "good morning" && answer.node == last.name, "{answer:?}");
    ensure!((done.attempts, awake.started()) == (1, 1), "{done:?}");
    ensure!(done.send_time.is_some() && done.start_time.is_some() && done.end_time.is_some(), "{done:?}");

    // A connected device receives a command immediately, like a call.
    let id = commands.store(payload(command_to("sleeper", GROUP, "fail"), "not again")).await?;
    let failed = commands.until_within(&id, CommandState::Failed, SPREAD_TIMEOUT).await?;
    ensure!(failure(&failed)? == Outcome::Executed && awake.started() == 2, "{failed:?}");
    awake.shutdown().await;
    cluster.finish().await
}

/// The reply to a short command races with the report of its start, so this sends many of them.
#[tokio::test(flavor = "multi_thread")]
async fn short_commands_have_a_start_time() -> anyhow::Result<()> {
    const COMMANDS: usize = 200;
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("quick", GROUP).attach(&[node.device_url()]).await?;
    let commands = CommandClient::of(node)?;
    let mut ids = Vec::new();
    for _ in 0..COMMANDS {
        ids.push(commands.store(command_to("quick", GROUP, "echo")).await?);
    }
    for id in &ids {
        let done = commands.until(id, CommandState::Succeeded).await?;
        ensure!(done.start_time.is_some(), "{done:?}");
    }
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_run_in_stored_order() -> anyhow::Result<()> {
    const COMMANDS: usize = 20;
    let cluster = CLUSTER.acquire().await?;
    let device = || DeviceBuilder::new("orderly", GROUP).capacity(16);
    device().attach(&[cluster.nodes[0].device_url()]).await?.shutdown().await;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    for _ in 0..COMMANDS {
        commands.store(payload(command_to("orderly", GROUP, "sleep"), "80")).await?;
    }
    let awake = device().attach(&[cluster.nodes[1].device_url()]).await?;
    let done = wait_until("all commands have succeeded", HEAL_TIMEOUT, async || {
        let done = commands.of_device("orderly").await?;
        let succeeded = done.iter().filter(|command| command.state() == CommandState::Succeeded).count();
        ensure!(succeeded == COMMANDS, "only {succeeded} of {COMMANDS} commands have succeeded");
        Ok(done)
    })
    .await?;
    let time = |at: &Option<prost_types::Timestamp>| at.map(|at| (at.seconds, at.nanos));
    ensure!(done.is_sorted_by_key(|command| time(&command.send_time)), "{done:?}");
    ensure!(
        (awake.started(), awake.peak_concurrency()) == (COMMANDS, 1),
        "commands should run once each and one at a time, peak concurrency was {}",
        awake.peak_concurrency()
    );
    awake.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_for_previous_group_does_not_block_others() -> anyhow::Result<()> {
    const OTHER: &str = "delivery-other";
    let cluster = CLUSTER.acquire().await?;
    let member_of = |group: &str| DeviceBuilder::new("leaver", group);
    let urls = [cluster.nodes[0].device_url()];
    member_of(GROUP).attach(&urls).await?.shutdown().await;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let left = commands.store(command_to("leaver", GROUP, "echo")).await?;
    let elsewhere = member_of(OTHER).attach(&urls).await?;
    let other = commands.store(command_to("leaver", OTHER, "echo")).await?;
    commands.until(&other, CommandState::Succeeded).await?;
    let waiting = commands.get(&left).await?;
    ensure!(waiting.state() == CommandState::Queued, "{waiting:?}");
    elsewhere.shutdown().await;

    let back = member_of(GROUP).attach(&urls).await?;
    commands.until(&left, CommandState::Succeeded).await?;
    back.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_command_is_stored_once_per_device_and_key() -> anyhow::Result<()> {
    const MEMBERS: &str = "delivery-members";
    let cluster = CLUSTER.acquire().await?;
    let member = |name: &str| DeviceBuilder::new(name, MEMBERS).label("site", "hz1");
    let there = member("member-1").attach(&[cluster.nodes[0].device_url()]).await?;
    member("member-2").attach(&[cluster.nodes[0].device_url()]).await?.shutdown().await;
    let elsewhere = DeviceBuilder::new("member-3", MEMBERS).attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let request = SendCommandRequest {
        key: "update-1".into(),
        labels: [("site".into(), "hz1".into())].into(),
        ..command_to("", MEMBERS, "echo")
    };
    for node in &cluster.nodes {
        let sent = CommandClient::of(node)?.send(request.clone()).await?;
        ensure!((sent.commands, sent.refused, sent.key.as_str()) == (2, 0, "update-1"), "{sent:?}");
        cluster.caught_up(SPREAD_TIMEOUT).await?;
    }
    let late = member("member-2").attach(&[cluster.nodes[2].device_url()]).await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    for device in [&there, &late] {
        let stored = commands.of_device(&device.device_id).await?;
        ensure!(stored.len() == 1, "{stored:?}");
        commands.until(&stored[0].command_id, CommandState::Succeeded).await?;
        ensure!(device.started() == 1, "{} ran the command {} times", device.device_id, device.started());
    }
    ensure!(
        elsewhere.started() == 0 && commands.of_device("member-3").await?.is_empty(),
        "device without the label should not receive the command"
    );
    for device in [there, late, elsewhere] {
        device.shutdown().await;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelled_command_stops_and_expired_command_never_runs() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let device = || DeviceBuilder::new("stopped", GROUP);
    let awake = device().attach(&[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let running = commands.store(payload(command_to("stopped", GROUP, "sleep"), "60000")).await?;
    let waiting = commands.store(command_to("stopped", GROUP, "echo")).await?;
    commands.until(&running, CommandState::Running).await?;
    for id in [&waiting, &running] {
        let cancelled = commands.cancel(id).await?.context("cancel response has no command")?;
        ensure!(cancelled.state() == CommandState::Cancelled, "{cancelled:?}");
    }
    wait_until("the handler is dropped", SPREAD_TIMEOUT, async || {
        ensure!(awake.dropped() == 1, "expected 1 dropped handler, got {}", awake.dropped());
        Ok(())
    })
    .await?;
    awake.shutdown().await;

    let second = Some(prost_types::Duration { seconds: 1, nanos: 0 });
    let late =
        commands.store(SendCommandRequest { ttl: second, ..command_to("stopped", GROUP, "echo") }).await?;
    commands.until(&late, CommandState::Expired).await?;
    let awake = device().attach(&[cluster.nodes[1].device_url()]).await?;
    let last = commands.store(command_to("stopped", GROUP, "echo")).await?;
    commands.until(&last, CommandState::Succeeded).await?;
    ensure!(awake.started() == 1, "expected 1 started command, got {}", awake.started());
    awake.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_is_not_redelivered_to_a_restarted_device() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let (mut lost, _) = RawDevice::attached(&node.device_url(), &RawProfile::new("fragile", GROUP)).await?;
    let commands = CommandClient::of(node)?;
    let once = command_to("fragile", GROUP, "echo");
    // Keep receiving, so that the device responds to the node's pings.
    let given = async {
        loop {
            let (_, frame) = lost.recv_within(SPREAD_TIMEOUT).await?.context("node closed the connection")?;
            if let Down::Call(call) = frame {
                break anyhow::Ok(call);
            }
        }
    };
    let (id, call) = tokio::try_join!(commands.store(once), given)?;
    ensure!(call.request_id == format!("command-{id}") && call.idempotent && call.report_start, "{call:?}");
    // The device crashes while it has the command.
    drop(lost);
    let next = DeviceBuilder::new("fragile", GROUP).attach(&[node.device_url()]).await?;
    let failed = commands.until(&id, CommandState::Failed).await?;
    ensure!(failure(&failed)? == Outcome::Unknown && failed.attempts == 1, "{failed:?}");
    let other = commands.store(command_to("fragile", GROUP, "echo")).await?;
    commands.until(&other, CommandState::Succeeded).await?;
    ensure!(next.started() == 1, "expected 1 started command, got {}", next.started());
    next.shutdown().await;
    cluster.finish().await
}
