//! Runs the commands in the operator documentation. A `<!-- run: … -->` marker before each code
//! block selects the cluster state in which the block runs.

mod production;

use anyhow::{Context, ensure};
pub(crate) use production::ON_THREE_MACHINES;
use production::THEN_THE_CA_SIGNS;
use rollcall_cluster_tests::{Cli, Cluster, ClusterPlan, HEAL_TIMEOUT, Scratch};

use super::{
    addresses_of,
    blocks::Block,
    play,
    play::{Meaning, run},
    to_run,
};

const OPERATING: &str = "docs/operating";
const UPGRADING: &str = "docs/kubernetes/operations.md";

/// Marks a block that starts its own nodes.
const OWN_NODES: &str = "own nodes";
/// Marks a block that runs while node n3 is down and has lost its disk.
const WITHOUT_N3: &str = "without n3";
/// Marks a block that runs while all nodes are down, with a backup and an empty data directory.
const FROM_A_BACKUP: &str = "from a backup";
/// Marks a block that runs while all nodes are down, with a copy of one node's data directory.
const ON_A_SURVIVOR: &str = "on a survivor";
/// Marks blocks that run together in one shell, against five nodes that stand in for pods.
const IN_KUBERNETES: &str = "in Kubernetes";

/// The `<!-- run: … -->` markers that these tests handle, by page or directory.
pub(crate) const RUNNERS: &[(&str, &[&str])] = &[
    (
        OPERATING,
        &["sh", OWN_NODES, WITHOUT_N3, FROM_A_BACKUP, ON_A_SURVIVOR, ON_THREE_MACHINES, THEN_THE_CA_SIGNS],
    ),
    (UPGRADING, &[IN_KUBERNETES]),
];

#[tokio::test(flavor = "multi_thread")]
async fn documented_operator_commands_succeed() -> anyhow::Result<()> {
    play(&[OPERATING]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn manually_started_nodes_form_clusters() -> anyhow::Result<()> {
    let scratch = Scratch::new("by-hand")?;
    for (number, (block, how)) in to_run(OPERATING, &[OWN_NODES])?.into_iter().enumerate() {
        // Reserve new ports: the killed nodes of the previous block may still hold theirs.
        let cluster = ClusterPlan::of(3).prepare().await?;
        let directory = scratch.directory(&format!("block-{number}"))?;
        let mut meaning = addresses_of(&cluster);
        meaning.insert("/tmp/rc".into(), directory.join("rc").display().to_string());
        run(&block, &how, &meaning, &directory).await?;
        cluster.finish().await?;
    }
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn runbooks_recover_node_after_disk_loss() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (lost, scratch) = (cluster.node("n3")?, Scratch::new("runbooks")?);
    let mut runbooks = to_run(OPERATING, &[WITHOUT_N3])?;
    // Run each command only once, although several runbooks contain it.
    runbooks.dedup_by(|one, another| one.0.text == another.0.text);
    for (number, (block, how)) in runbooks.into_iter().enumerate() {
        lost.kill9()?;
        lost.wipe()?;
        run(&block, &how, &addresses_of(&cluster), &scratch.directory(&format!("block-{number}"))?).await?;
        lost.start()?;
        cluster.settled(HEAL_TIMEOUT).await?;
    }
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn lost_cluster_is_restored_from_backup_or_survivor() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let scratch = Scratch::new("lost")?;
    let (backup, survivor) = (scratch.path().join("saved.backup"), scratch.path().join("survivor"));
    let save = ["snapshot", "save", &backup.display().to_string(), "--addr", &cluster.nodes[0].api_url()];
    let saved = Cli::new().await?.run(&save).await?;
    ensure!(saved.code == Some(0), "{saved:?}");
    for node in &cluster.nodes {
        node.kill9()?;
    }
    cluster.nodes[0].copy_disk(&survivor)?;
    for (way, data) in [(FROM_A_BACKUP, scratch.path().join("empty")), (ON_A_SURVIVOR, survivor)] {
        let meaning = Meaning::from([
            ("rollcall-2026-01-31.backup".to_owned(), backup.display().to_string()),
            ("/var/lib/rollcall".to_owned(), data.display().to_string()),
        ]);
        for (block, how) in to_run(OPERATING, &[way])? {
            run(&block, &how, &meaning, &scratch.directory(way)?).await?;
        }
    }
    cluster.finish().await?;
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn documented_kubernetes_commands_succeed_in_order() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(5).flag("voters", "5").start().await?;
    let mut meaning = addresses_of(&cluster);
    meaning
        .extend((0..).zip(&cluster.nodes).map(|(pod, node)| (format!("rollcall-{pod}"), node.name.clone())));
    meaning.insert("/var/lib/rollcall".to_owned(), cluster.nodes[0].data_dir.display().to_string());
    let session = to_run(UPGRADING, &[IN_KUBERNETES])?;
    let text = session.iter().map(|(block, _)| block.text.as_str()).collect();
    let (first, how) = session.first().context("upgrade guide has no Kubernetes block")?;
    let scratch = Scratch::new("kubernetes")?;
    run(&Block { text, ..first.clone() }, how, &meaning, scratch.path()).await?;
    for removed in ["n3", "n4", "n5"] {
        cluster.node(removed)?.ended(HEAL_TIMEOUT).await?;
    }

    // The first pod's volume holds a staged restore. Restart all pods, with empty volumes for every
    // pod but the first.
    let (founder, other) = (cluster.node("n1")?, cluster.node("n2")?);
    let previous = founder.api()?.cluster().await?.cluster_id;
    founder.kill9()?;
    other.kill9()?;
    other.wipe()?;
    other.start()?;
    founder.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    let (restored, nodes) = (other.api()?.cluster().await?, other.api()?.nodes().await?);
    ensure!(
        restored.cluster_id != previous && nodes.len() == 2,
        "expected two nodes and a cluster ID other than {previous}, got {restored:?} with {nodes:?}"
    );
    cluster.finish().await?;
    scratch.discard()
}
