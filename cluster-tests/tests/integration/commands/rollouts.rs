//! Tests rollouts, which send a device command to a group in waves. The commands of a rollout share
//! a key, by which they can be counted and cancelled.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use anyhow::{Context, ensure};
use rollcall_agent::{AgentState, Call, Device, HandlerError, Reply, Site, SiteHandle};
use rollcall_cluster_tests::{
    Cli, Cluster, ClusterPlan, CommandClient, DeviceBuilder, HEAL_TIMEOUT, Node, command_to, wait_until,
};
use rollcall_proto::api::CommandState;
use serde_json::Value;
use tokio::sync::watch;

const GROUP: &str = "kiosks";

/// Devices whose `update` action blocks until the test releases it, and whose `fail` action fails.
struct Fleet {
    site: SiteHandle,
    starts: Arc<AtomicUsize>,
    may_finish: watch::Sender<bool>,
}

impl Fleet {
    async fn attach(node: &Node, devices: usize) -> anyhow::Result<Self> {
        let starts = Arc::new(AtomicUsize::new(0));
        let (may_finish, finish) = watch::channel(false);
        let device = |number: usize| {
            let (starts, finish) = (Arc::clone(&starts), finish.clone());
            let handler = move |call: Call| {
                starts.fetch_add(1, SeqCst);
                let mut finish = finish.clone();
                async move {
                    if call.action == "fail" || finish.wait_for(|may| *may).await.is_err() {
                        return Err(HandlerError::new("broken"));
                    }
                    Ok(Reply::default())
                }
            };
            Device::new(format!("kiosk-{number}"))
                .group(GROUP)
                .action("update", handler.clone())
                .action("fail", handler)
        };
        let site = (0..devices)
            .map(device)
            .fold(Site::builder([node.device_url()]), |site, device| site.device(device));
        let site = site.start();
        for number in 0..devices {
            let mut state = site
                .state("default", &format!("kiosk-{number}"))
                .context("device should be part of the site")?;
            tokio::time::timeout(HEAL_TIMEOUT, state.wait_for(AgentState::is_attached)).await??;
        }
        Ok(Self { site, starts, may_finish })
    }

    async fn has_started(&self) -> anyhow::Result<()> {
        wait_until("a handler has started", HEAL_TIMEOUT, async || {
            ensure!(self.starts.load(SeqCst) > 0, "no handler has started");
            Ok(())
        })
        .await
    }
}

async fn counts(node: &Node) -> anyhow::Result<Value> {
    node.cli(&["commands", "list", "--command-key", "v2", "--count", "--output", "json"]).await?.json()
}

async fn rollout(node: &Node) -> anyhow::Result<Value> {
    node.cli(&["rollouts", "get", "v2", "--output", "json"]).await?.json()
}

fn total(counts: &Value) -> u64 {
    counts.as_object().into_iter().flatten().filter_map(|(_, count)| count.as_u64()).sum()
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_stops_after_first_wave_when_all_devices_fail() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("connect-rate", "100000").start().await?;
    let node = &cluster.nodes[0];
    let fleet = Fleet::attach(node, 1_000).await?;
    let send = [
        "commands",
        "send",
        GROUP,
        "fail",
        "--command-key",
        "v2",
        "--waves",
        "1,10,100",
        "--max-failed",
        "2%",
    ];
    // Repeating the CLI command does not bypass the failure limit.
    for _ in 0..2 {
        let sent = node.cli(&send).await?;
        ensure!(sent.code == Some(5) && sent.stderr.contains("paused in wave 1 of 3"), "{sent:?}");
        let rollout = rollout(node).await?;
        ensure!(rollout["not_sent"] == 990 && rollout["pause_reason"] == "TOO_MANY_FAILURES", "{rollout}");
    }
    ensure!(fleet.starts.load(SeqCst) <= 10, "{:?}", fleet.starts);
    fleet.site.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_continues_after_cli_and_leader_are_killed() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (leader, holder, _) = cluster.leader_and_two_others().await?;
    let fleet = Fleet::attach(&holder, 40).await?;
    let addresses = format!("{},{}", leader.api_url(), holder.api_url());
    let send = [
        "commands",
        "send",
        GROUP,
        "update",
        "--command-key",
        "v2",
        "--waves",
        "25,100",
        "--wave-wait",
        "1s",
        "--addr",
        &addresses,
    ];
    let cli = Cli::new().await?;
    let mut first = cli.start("first", &send, cluster.scratch())?;
    fleet.has_started().await?;
    first.kill();
    ensure!(rollout(&holder).await?["not_sent"] == 30);
    leader.kill9()?;
    fleet.may_finish.send_replace(true);
    wait_until("the rollout completes", 2 * HEAL_TIMEOUT, async || {
        let rollout = rollout(&holder).await?;
        ensure!(rollout["state"] == "COMPLETED", "{rollout}");
        Ok(())
    })
    .await?;
    let repeated = cli.run(&send).await?;
    ensure!(repeated.code == Some(0), "{repeated:?}");
    let counts = counts(&holder).await?;
    ensure!(counts["succeeded"] == 40 && fleet.starts.load(SeqCst) == 40, "{counts}, {:?}", fleet.starts);
    fleet.site.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_key_stops_only_its_rollout() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let fleet = Fleet::attach(node, 40).await?;
    node.cli(&["devices", "create", "away", "--group", "other"]).await?;
    let commands = CommandClient::of(node)?;
    let other = commands.store(command_to("away", "other", "update")).await?;
    let send = ["commands", "send", GROUP, "update", "--command-key", "v2", "--waves", "50,100"];
    let mut rollout = node.start_cli("rollout", &send, cluster.scratch()).await?;
    fleet.has_started().await?;

    let cancelled =
        node.cli(&["commands", "cancel", "--command-key", "v2", "--output", "json"]).await?.json()?;
    ensure!(rollout.wait(HEAL_TIMEOUT).await?.code() == Some(1), "{}", rollout.output());
    ensure!(commands.get(&other).await?.state() == CommandState::Queued);
    fleet.may_finish.send_replace(true);
    wait_until("the running handlers have finished", HEAL_TIMEOUT, async || {
        let counts = counts(node).await?;
        let started = fleet.starts.load(SeqCst);
        ensure!(counts["succeeded"] == started && counts["cancelled"] == 40 - started, "{counts}");
        ensure!(started <= 20 && total(&counts) == 40 && cancelled["running"] != 0, "{cancelled}");
        Ok(())
    })
    .await?;
    let repeated = node.cli(&send).await?;
    ensure!(repeated.code == Some(1) && repeated.stderr.contains("is cancelled"), "{repeated:?}");
    let mistyped = node.cli(&["commands", "cancel", "--command-key", "v3"]).await?;
    ensure!(mistyped.code == Some(1), "{mistyped:?}");
    fleet.site.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn rollout_stops_when_wave_expires_on_busy_devices() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let fleet = Fleet::attach(node, 20).await?;
    node.cli(&["commands", "send", GROUP, "update", "--timeout", "1h"]).await?;
    let send = [
        "commands",
        "send",
        GROUP,
        "update",
        "--command-key",
        "v2",
        "--waves",
        "50,100",
        "--ttl",
        "1s",
        "--wave-wait",
        "0s",
    ];
    let sent = node.cli(&send).await?;
    ensure!(sent.code == Some(5) && sent.stderr.contains("expired in wave 1 of 2"), "{sent:?}");
    fleet.may_finish.send_replace(true);
    fleet.site.shutdown().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_survives_reconnects_and_node_restart_without_duplicates() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("max-connection-age", "1s").start().await?;
    let node = &cluster.nodes[0];
    DeviceBuilder::new("away", GROUP).attach(&cluster.device_urls()).await?.shutdown().await;
    let watch = node.start_cli("watch", &["commands", "watch"], cluster.scratch()).await?;
    let store_and_see = async || {
        let store = async || CommandClient::of(node)?.store(command_to("away", GROUP, "echo")).await;
        let id = wait_until("the node accepts commands", HEAL_TIMEOUT, store).await?;
        wait_until("the watch prints the command ID", HEAL_TIMEOUT, async || {
            ensure!(watch.output().contains(&id), "{}", watch.output());
            Ok(id.clone())
        })
        .await
    };
    let first = store_and_see().await?;
    // Wait longer than the maximum connection age.
    tokio::time::sleep(std::time::Duration::from_secs(3)).await;
    store_and_see().await?;
    node.kill9()?;
    node.start()?;
    store_and_see().await?;
    ensure!(watch.output().matches(&first).count() == 1, "{}", watch.output());
    drop(watch);
    cluster.finish().await
}
