//! Tests that a device's commands start in the order in which they were stored, and that calls
//! cannot starve them.

use std::sync::Arc;

use anyhow::ensure;
use rollcall_cluster_tests::{
    AgentProcess, Cluster, CommandClient, DeviceBuilder, SPREAD_TIMEOUT, command_to, history::Journal,
    sleep_for, wait_until,
};
use rollcall_proto::api::{CommandState, SendCommandRequest};

const GROUP: &str = "order";

fn request_ids(journal: &Journal) -> Vec<String> {
    journal.executions().into_iter().map(|execution| execution.request_id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_start_in_order_on_high_capacity_device() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let device = || DeviceBuilder::new("lamp", GROUP).capacity(64);
    device().attach(&cluster.device_urls()).await?.shutdown().await;
    let commands = CommandClient::of(&cluster.nodes[0])?;
    let mut ids = Vec::new();
    for _ in 0..200 {
        ids.push(commands.store(command_to("lamp", GROUP, "echo")).await?);
    }
    let journal = Arc::new(Journal::default());
    let lamp = device().journal(&journal).attach(&cluster.device_urls()).await?;
    for id in &ids {
        commands.until(id, CommandState::Succeeded).await?;
    }
    let expected: Vec<_> = ids.iter().map(|id| format!("command-{id}")).collect();
    ensure!(request_ids(&journal) == expected, "{:?}", request_ids(&journal));
    lamp.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_order_survives_loss_of_device_and_holder() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, holder, _) = cluster.leader_and_two_others().await?;
    let hangs = ["echo=exec:sleep 20"];
    let mut agent =
        AgentProcess::start(cluster.scratch(), &[holder.device_url()], "lamp", GROUP, &hangs).await?;
    let commands = CommandClient::of(&leader)?;
    let store = async || {
        commands.store(SendCommandRequest { idempotent: true, ..command_to("lamp", GROUP, "echo") }).await
    };
    let first = wait_until("the device is registered", SPREAD_TIMEOUT, store).await?;
    let second = store().await?;
    commands.until(&first, CommandState::Running).await?;
    holder.kill9()?;
    agent.process.kill();

    let journal = Arc::new(Journal::default());
    let restarted =
        DeviceBuilder::new("lamp", GROUP).capacity(8).journal(&journal).start(&[leader.device_url()]);
    commands.until(&first, CommandState::Succeeded).await?;
    commands.until(&second, CommandState::Succeeded).await?;
    let started = request_ids(&journal);
    ensure!(started == [format!("command-{first}"), format!("command-{second}")], "{started:?}");
    restarted.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_waits_for_busy_device_with_full_queue() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let device = DeviceBuilder::new("busy", GROUP).attach(&cluster.device_urls()).await?;
    // One call runs, some fill the queue, and the rest are rejected.
    let calls: Vec<_> =
        (0..40).map(|_| node.start_call(sleep_for(GROUP, 25_000))).collect::<Result<_, _>>()?;
    wait_until("the queue is full", SPREAD_TIMEOUT, async || {
        ensure!(calls.iter().any(|call| call.is_finished()), "no call has been rejected");
        Ok(())
    })
    .await?;
    let commands = CommandClient::of(node)?;
    let id = commands.store(command_to("busy", GROUP, "echo")).await?;
    commands.until_within(&id, CommandState::Sent, SPREAD_TIMEOUT).await?;
    calls.iter().for_each(|call| call.abort());
    let done = commands.until(&id, CommandState::Succeeded).await?;
    ensure!(done.attempts == 1, "{done:?}");
    device.shutdown().await;
    cluster.finish().await
}
