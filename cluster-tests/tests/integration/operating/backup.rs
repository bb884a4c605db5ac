//! Tests backups: saving under load, restoring alongside the original cluster, and recovering from
//! the loss of a quorum.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rollcall_cluster_tests::{
    Api, Cli, CliOutput, Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Node,
    SPREAD_TIMEOUT, Scratch, TestDevice, wait_until,
};
use serde_json::Value;

const GROUP: &str = "backed-up";

fn device_name(number: usize) -> String {
    format!("device-{number}")
}

async fn attach_all(cluster: &Cluster, devices: usize) -> anyhow::Result<Vec<TestDevice>> {
    let servers: Vec<_> = cluster.running().iter().map(|node| node.device_url()).collect();
    let attach = |number: usize| {
        let server = servers[number % servers.len()].clone();
        async move { DeviceBuilder::new(&device_name(number), GROUP).label("site", "hz1").attach(&[server]).await }
    };
    try_join_all((0..devices).map(attach)).await
}

async fn detach_all(devices: Vec<TestDevice>) {
    for device in devices {
        device.shutdown().await;
    }
}

/// Returns the session epochs that a node reports, keyed by device ID.
async fn epochs(api: &Api, devices: usize) -> anyhow::Result<BTreeMap<String, u64>> {
    let mut epochs = BTreeMap::new();
    for number in 0..devices {
        let name = device_name(number);
        let session = api.device(&name).await?.session.with_context(|| format!("{name} is not connected"))?;
        epochs.insert(name, session.epoch);
    }
    Ok(epochs)
}

async fn save(node: &Node, file: &Path) -> anyhow::Result<Value> {
    let file = file.display().to_string();
    node.cli(&["snapshot", "save", &file, "--output", "json"]).await?.json()
}

/// Restores `backup` into `data_dir` for the node called `name`.
async fn restore(cli: &Cli, backup: &Path, data_dir: &Path, name: &str) -> anyhow::Result<CliOutput> {
    let (backup, data_dir) = (backup.display().to_string(), data_dir.display().to_string());
    let arguments =
        ["snapshot", "restore", &backup, "--data-dir", &data_dir, "--name", name, "--output", "json"];
    cli.run(&arguments).await
}

/// Attaches and detaches devices until `stop` is set, and returns the number of cycles.
async fn churn(servers: &[String], stop: &AtomicBool) -> anyhow::Result<usize> {
    let mut rounds = 0;
    while !stop.load(Relaxed) {
        DeviceBuilder::new(&format!("churning-{}", rounds % 7), "churning")
            .attach(servers)
            .await?
            .shutdown()
            .await;
        rounds += 1;
    }
    Ok(rounds)
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_saved_under_load_restores_as_independent_cluster() -> anyhow::Result<()> {
    const DEVICES: usize = 12;
    let old = Cluster::start(3).await?;
    let cli = Cli::new().await?;
    let scratch = Scratch::new("backup")?;
    let file = scratch.path().join("registry.backup");
    let devices = attach_all(&old, DEVICES).await?;

    // The backup is taken from a follower, while sessions open and close.
    let (_, follower, other) = old.leader_and_two_others().await?;
    let before = old.nodes[0].api()?.cluster().await?;
    let (servers, stop) = ([other.device_url()], AtomicBool::new(false));
    let saving = async {
        let both = (save(&follower, &file).await?, save(&follower, &file).await?);
        stop.store(true, Relaxed);
        Ok(both)
    };
    let (rounds, (saved, again)) = tokio::try_join!(churn(&servers, &stop), saving)?;
    ensure!(rounds > 0, "no sessions opened or closed during the backup");
    ensure!(
        again["index"].as_u64() >= saved["index"].as_u64(),
        "second backup is older than the first: {saved}, then {again}"
    );
    ensure!(saved["cluster_id"] == before.cluster_id && saved["saved_by"] == follower.name, "{saved}");
    ensure!(
        saved["index"].as_u64() >= Some(before.applied_index),
        "backup is missing acknowledged entries: {saved}"
    );
    ensure!(saved["sessions"].as_u64() >= Some(DEVICES as u64), "{saved}");
    ensure!(saved["voters"].as_array().is_some_and(|voters| voters.len() == 3), "{saved}");
    let inspected =
        cli.run(&["snapshot", "inspect", &file.display().to_string(), "--output", "json"]).await?;
    ensure!(inspected.json()? == again, "inspect output {inspected:?} differs from save output {again}");
    let leftovers = std::fs::read_dir(scratch.path())?.count();
    ensure!(leftovers == 1, "expected only the backup file, found {leftovers} files");
    let old_epochs = epochs(&old.nodes[0].api()?, DEVICES).await?;

    // The new cluster runs at the same time as the old one, with the same node names.
    let mut new = ClusterPlan::of(1).beside_another().prepare().await?;
    let founder = new.node("n1")?;
    let restored = restore(&cli, &file, &founder.data_dir, "n1").await?.json()?;
    ensure!(restored["cluster_id"] != before.cluster_id, "{restored}");
    ensure!(restored["node_id"].as_u64() > Some(3), "node ID was reused: {restored}");
    founder.start()?;
    new.settled(FORM_TIMEOUT).await?;
    let api = founder.api()?;
    let cluster = api.cluster().await?;
    ensure!(restored["cluster_id"] == cluster.cluster_id, "{cluster:?}");
    ensure!(
        again["devices"] == cluster.devices && cluster.sessions == 0,
        "backup {again} should restore all devices and no sessions, got {cluster:?}"
    );
    for number in 0..DEVICES {
        let device = api.device(&device_name(number)).await?;
        ensure!(device.groups == [GROUP] && device.labels["site"] == "hz1", "{device:?}");
        ensure!(device.session.is_none(), "restored device should have no session: {device:?}");
    }

    // More nodes join it with empty data directories.
    for _ in 0..2 {
        new.add_node()?.start()?;
    }
    new.settled(FORM_TIMEOUT).await?;
    wait_until("all three nodes are voters", HEAL_TIMEOUT, async || {
        let cluster = api.cluster().await?;
        ensure!(cluster.voters == 3, "{cluster:?}");
        Ok(())
    })
    .await?;
    let nodes = new.nodes[2].api()?.nodes().await?;
    ensure!(nodes.iter().all(|node| node.node_id > 3), "node ID was reused: {nodes:?}");

    // A node of the old cluster that tries to join with its data is rejected, and changes nothing.
    let lost = old.node(&other.name)?;
    lost.kill9()?;
    let refused = run_with_join(&cli, &lost, &founder.peer_addr()).await?;
    ensure!(refused.code == Some(1), "{refused:?}");
    ensure!(refused.stderr.contains(&cluster.cluster_id), "{refused:?}");
    ensure!(founder.api()?.nodes().await?.len() == 3, "node of the old cluster was admitted");
    lost.start()?;
    old.settled(HEAL_TIMEOUT).await?;

    // Devices that move to the new cluster get higher epochs than any that the old cluster issued.
    // The old cluster keeps running.
    detach_all(devices).await;
    let devices = attach_all(&new, DEVICES).await?;
    new.caught_up(SPREAD_TIMEOUT).await?;
    for (name, epoch) in epochs(&new.nodes[1].api()?, DEVICES).await? {
        ensure!(
            epoch > old_epochs[&name],
            "{name}: epoch {epoch} should be greater than {}",
            old_epochs[&name]
        );
        new.nodes[2].api()?.echo(GROUP, &name).await?;
    }
    let still = old.nodes[0].api()?.cluster().await?;
    ensure!(still.cluster_id == before.cluster_id && still.term >= before.term, "{still:?}");
    let _late = DeviceBuilder::new("late", "old").attach(&[old.nodes[0].device_url()]).await?;
    old.caught_up(SPREAD_TIMEOUT).await?;
    old.nodes[1].api()?.echo("old", "late").await?;
    ensure!(
        new.nodes[0].api()?.device("late").await.is_err(),
        "device of the old cluster leaked into the new cluster"
    );

    detach_all(devices).await;
    scratch.discard()?;
    new.finish().await?;
    old.finish().await
}

/// Starts `node` on its data directory with a different join list, and waits for it to exit.
async fn run_with_join(cli: &Cli, node: &Node, join: &str) -> anyhow::Result<CliOutput> {
    cli.run(&node.arguments_with(&[("--join", join), ("--bootstrap-expect", "0")])?).await
}

#[tokio::test(flavor = "multi_thread")]
async fn restore_rejects_used_directory_and_corrupt_backup() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let cli = Cli::new().await?;
    let scratch = Scratch::new("backup")?;
    let file = scratch.path().join("registry.backup");
    let devices = attach_all(&cluster, 3).await?;
    save(&cluster.nodes[0], &file).await?;

    let running = restore(&cli, &file, &cluster.nodes[0].data_dir, "n1").await?;
    ensure!(running.code == Some(1) && running.stderr.contains("in use by another process"), "{running:?}");
    let full = scratch.directory("full")?;
    std::fs::write(full.join("notes"), "mine")?;
    let not_empty = restore(&cli, &file, &full, "n1").await?;
    ensure!(not_empty.code == Some(1) && not_empty.stderr.contains("is not empty"), "{not_empty:?}");

    // Corrupt the backup in two ways: change a byte in the middle, and truncate it.
    let good = std::fs::read(&file)?;
    let mut flipped = good.clone();
    flipped[good.len() / 2] ^= 1;
    for (name, bytes) in [("flipped", &flipped[..]), ("cut", &good[..good.len() - 1]), ("empty", &[])] {
        let damaged = scratch.path().join(name);
        std::fs::write(&damaged, bytes)?;
        let inspected = cli.run(&["snapshot", "inspect", &damaged.display().to_string()]).await?;
        ensure!(
            inspected.code == Some(4) && inspected.stderr.contains("is damaged"),
            "{name}: {inspected:?}"
        );
        let directory = scratch.path().join(format!("from-{name}"));
        let refused = restore(&cli, &damaged, &directory, "n1").await?;
        ensure!(refused.code == Some(4), "{name}: {refused:?}");
        ensure!(!directory.exists(), "{name}: restoring a corrupt backup created a data directory");
    }
    detach_all(devices).await;
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_after_quorum_loss_creates_joinable_cluster() -> anyhow::Result<()> {
    const DEVICES: usize = 6;
    let cluster = Cluster::start(3).await?;
    let cli = Cli::new().await?;
    let scratch = Scratch::new("recovery")?;
    let devices = attach_all(&cluster, DEVICES).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let old_epochs = epochs(&cluster.nodes[0].api()?, DEVICES).await?;
    let before = cluster.nodes[0].api()?.cluster().await?;
    detach_all(devices).await;

    let survivor = cluster.node("n2")?;
    let directory = survivor.data_dir.display().to_string();
    let recover = |more: &[&'static str]| {
        let mut arguments =
            vec!["cluster", "recover", "--unsafe", "--data-dir", &directory, "--output", "json"];
        arguments.extend(more);
        arguments.into_iter().map(String::from).collect::<Vec<_>>()
    };
    let running = ask(&cli, &recover(&["--yes"]), "").await?;
    ensure!(running.code == Some(1) && running.stderr.contains("in use by another process"), "{running:?}");

    // Two of three nodes are lost permanently. A linearizable backup is impossible, but a stale one
    // succeeds.
    for name in ["n1", "n3"] {
        cluster.node(name)?.kill9()?;
    }
    let file = scratch.path().join("last.backup").display().to_string();
    wait_until("the survivor has no quorum", HEAL_TIMEOUT, async || {
        let saved = survivor.cli(&["snapshot", "save", &file]).await?;
        ensure!(saved.code == Some(1) && saved.stderr.contains("NO_LEADER"), "{saved:?}");
        Ok(())
    })
    .await?;
    let stale = survivor.cli(&["snapshot", "save", &file, "--stale", "--output", "json"]).await?;
    ensure!(stale.json()?["devices"] == DEVICES, "{stale:?}");
    survivor.kill9()?;

    let declined = ask(&cli, &recover(&[])[..], "no\n").await?;
    ensure!(declined.code == Some(1) && declined.stderr.contains("nothing was changed"), "{declined:?}");
    for expected in ["n1, n3", "last log entry", "committed", &before.cluster_id] {
        ensure!(
            declined.stderr.contains(expected),
            "confirmation prompt does not mention {expected:?}: {declined:?}"
        );
    }
    let recovered = ask(&cli, &recover(&[]), "yes\n").await?.json()?;
    ensure!(recovered["cluster_id"] != before.cluster_id && recovered["devices"] == DEVICES, "{recovered}");
    ensure!(recovered["node_id"].as_u64() > Some(3), "node ID was reused: {recovered}");
    let archive =
        PathBuf::from(recovered["archive"].as_str().context("output should contain the archive path")?);
    ensure!(
        archive.join("log").is_dir() && archive.join("identity").is_file(),
        "archive {archive:?} is missing the log or the identity file"
    );

    survivor.start()?;
    let api = survivor.api()?;
    wait_until("the survivor is the leader", FORM_TIMEOUT, async || {
        let cluster = api.cluster().await?;
        ensure!(cluster.has_quorum && cluster.leader == "n2" && cluster.voters == 1, "{cluster:?}");
        Ok(())
    })
    .await?;
    ensure!(api.cluster().await?.sessions == 0, "recovered cluster should have no sessions");
    let devices = {
        let servers = [survivor.device_url()];
        try_join_all(
            (0..DEVICES).map(|number| DeviceBuilder::new(&device_name(number), GROUP).attach(&servers)),
        )
        .await?
    };
    for (name, epoch) in epochs(&api, DEVICES).await? {
        ensure!(
            epoch > old_epochs[&name],
            "{name}: epoch {epoch} should be greater than {}",
            old_epochs[&name]
        );
        api.echo(GROUP, &name).await?;
    }

    // A member of the old cluster is rejected if it returns with its data. With an empty data
    // directory, it joins under a new ID.
    let returning = cluster.node("n1")?;
    let refused = run_with_join(&cli, &returning, &survivor.peer_addr()).await?;
    ensure!(refused.code == Some(1) && refused.stderr.contains(&before.cluster_id), "{refused:?}");
    for name in ["n1", "n3"] {
        let node = cluster.node(name)?;
        node.wipe()?;
        node.start()?;
    }
    cluster.settled(HEAL_TIMEOUT).await?;
    wait_until("all three nodes are voters", HEAL_TIMEOUT, async || {
        let cluster = api.cluster().await?;
        ensure!(cluster.voters == 3, "{cluster:?}");
        Ok(())
    })
    .await?;
    let nodes = returning.api()?.nodes().await?;
    ensure!(nodes.len() == 3 && nodes.iter().all(|node| node.node_id > 3), "{nodes:?}");
    returning.api()?.echo(GROUP, &device_name(0)).await?;

    detach_all(devices).await;
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_at_next_start_runs_exactly_once() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let cli = Cli::new().await?;
    let device = DeviceBuilder::new("kept", GROUP).attach(&cluster.device_urls()).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    device.shutdown().await;
    // Simulate a power failure that destroys two of three disks. The survivor starts, but cannot
    // serve linearizable reads.
    cluster.nodes.iter().try_for_each(|node| node.kill9())?;
    let survivor = cluster.node("n2")?;
    survivor.start()?;
    wait_until("the survivor reports that it is not ready", HEAL_TIMEOUT, async || {
        let (status, body) = survivor.get("/readyz").await?;
        ensure!(status == 503, "{body}");
        Ok(())
    })
    .await?;
    let status = survivor.cli(&["cluster", "status"]).await?;
    ensure!(status.code == Some(3), "{status:?}");
    let directory = survivor.data_dir.display().to_string();
    let order = ["cluster", "recover", "--unsafe", "--at-next-start", "--data-dir", &directory];
    let order = order.map(String::from);
    let unsure = ask(&cli, &order, "no\n").await?;
    ensure!(unsure.code == Some(1) && unsure.stderr.contains("nothing was changed"), "{unsure:?}");
    let sure = ask(&cli, &order, "yes\n").await?;
    ensure!(sure.code == Some(0) && sure.stdout.contains("Restart the node to recover"), "{sure:?}");
    survivor.kill9()?;

    survivor.start()?;
    let api = survivor.api()?;
    wait_until("the survivor has a quorum as the only voter", FORM_TIMEOUT, async || {
        let cluster = api.cluster().await?;
        ensure!(cluster.has_quorum && cluster.voters == 1 && cluster.devices == 1, "{cluster:?}");
        Ok(())
    })
    .await?;
    survivor.logged("ran the scheduled recovery").await?;
    for name in ["n1", "n3"] {
        let node = cluster.node(name)?;
        node.wipe()?;
        node.start()?;
    }
    cluster.settled(FORM_TIMEOUT).await?;
    // The recovery runs once, not on every later start.
    let founded = api.cluster().await?.cluster_id;
    survivor.kill9()?;
    survivor.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    ensure!(api.cluster().await?.cluster_id == founded, "second restart ran the recovery again");
    cluster.finish().await
}

async fn ask(cli: &Cli, arguments: &[String], input: &str) -> anyhow::Result<CliOutput> {
    cli.run_with_input(arguments, input).await
}
