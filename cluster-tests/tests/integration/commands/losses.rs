//! Tests that device commands survive the loss of a connection, a node or the whole cluster.

use anyhow::ensure;
use bytes::Bytes;
use rollcall_cluster_tests::{
    Cli, Cluster, ClusterPlan, CommandClient, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Proxy, ProxyMode,
    SPREAD_TIMEOUT, Scratch, command_to,
};
use rollcall_proto::api::{CommandState, SendCommandRequest};

const GROUP: &str = "losses";

fn sleep(device: &str, millis: u32) -> SendCommandRequest {
    SendCommandRequest { payload: Bytes::from(millis.to_string()), ..command_to(device, GROUP, "sleep") }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_survive_node_loss_and_full_restart() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let urls = cluster.device_urls();
    let device = |name: &str| DeviceBuilder::new(name, GROUP);
    for name in ["first", "second"] {
        device(name).attach(&urls).await?.shutdown().await;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (_, entry_node, other) = cluster.leader_and_two_others().await?;
    let commands = CommandClient::of(&entry_node)?;
    let (one, two) = (commands.store(sleep("first", 1)).await?, commands.store(sleep("second", 1)).await?);
    entry_node.kill9()?;
    let first = device("first").attach(&[other.device_url()]).await?;
    CommandClient::of(&other)?.until(&one, CommandState::Succeeded).await?;
    ensure!(first.started() == 1, "first command ran {} times", first.started());
    first.shutdown().await;

    cluster.running().iter().try_for_each(|node| node.kill9())?;
    cluster.nodes.iter().try_for_each(|node| node.start())?;
    cluster.settled(FORM_TIMEOUT).await?;
    let second = device("second").attach(&urls).await?;
    let commands = CommandClient::of(&other)?;
    commands.until(&two, CommandState::Succeeded).await?;
    ensure!(
        commands.get(&one).await?.state() == CommandState::Succeeded,
        "result of the first command was lost in the restart"
    );
    ensure!(second.started() == 1, "second command ran {} times", second.started());
    second.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn command_runs_once_when_device_moves_to_another_node() -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).flag("heartbeat-interval", "500ms").flag("resume-window", "5s");
    let cluster = plan.start().await?;
    let proxy = Proxy::to(cluster.nodes[0].device_socket())?;
    let device =
        DeviceBuilder::new("mover", GROUP).attach(&[proxy.url(), cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let commands = CommandClient::of(&cluster.nodes[2])?;
    let id = commands.store(sleep("mover", 4_000)).await?;
    commands.until(&id, CommandState::Running).await?;
    proxy.set(ProxyMode::Reset);
    let done = commands.until(&id, CommandState::Succeeded).await?;
    let (holder, _) = device.attached(HEAL_TIMEOUT).await?;
    ensure!(holder == cluster.nodes[1].name, "device attached to the wrong node {holder}");
    ensure!(
        (done.attempts, device.started()) == (1, 1),
        "command should run once in one attempt, ran {} times: {done:?}",
        device.started()
    );
    device.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_cluster_delivers_only_the_idempotent_commands_of_its_backup() -> anyhow::Result<()> {
    let old = Cluster::start(1).await?;
    DeviceBuilder::new("patient", GROUP).attach(&old.device_urls()).await?.shutdown().await;
    let before = CommandClient::of(&old.nodes[0])?;
    let once = before.store(sleep("patient", 1)).await?;
    let id = before.store(SendCommandRequest { idempotent: true, ..sleep("patient", 1) }).await?;
    let (cli, scratch) = (Cli::new().await?, Scratch::new("commands")?);
    let file = scratch.path().join("registry.backup").display().to_string();
    old.nodes[0].cli(&["snapshot", "save", &file]).await?;

    let new = ClusterPlan::of(1).beside_another().prepare().await?;
    let founder = new.node("n1")?;
    let directory = founder.data_dir.display().to_string();
    cli.run(&["snapshot", "restore", &file, "--data-dir", &directory, "--name", "n1"]).await?;
    founder.start()?;
    new.settled(FORM_TIMEOUT).await?;
    let commands = CommandClient::of(&founder)?;
    let device = DeviceBuilder::new("patient", GROUP).attach(&new.device_urls()).await?;
    commands.until(&id, CommandState::Succeeded).await?;
    ensure!(commands.get(&once).await?.state() == CommandState::Failed && device.started() == 1);
    let later = commands.store(sleep("patient", 1)).await?;
    ensure!(
        later.parse::<u64>()? > id.parse::<u64>()?,
        "new command ID {later} should be greater than the restored ID {id}"
    );
    commands.until(&later, CommandState::Succeeded).await?;
    ensure!(
        before.get(&id).await?.state() == CommandState::Queued,
        "command should still be queued in the old cluster"
    );
    device.shutdown().await;
    new.finish().await?;
    old.finish().await?;
    scratch.discard()
}
