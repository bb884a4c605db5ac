//! Tests mixed-version clusters. A node with `--max-feature-level` stands in for an older version.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use prost::Message;
use rollcall_cluster_tests::{
    Api, Cluster, ClusterPlan, DeviceBuilder, FORM_TIMEOUT, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, StreamCaller,
    StreamingDevice, call, metric, pattern, propose, refusal, wait_until,
};
use rollcall_proto::{
    api::{GroupPolicy, InvokeRequest, SetGroupPolicyRequest},
    peer::{ProposeRequest, propose_response},
    storage::{Command, PackedBatch, command::Kind},
};
use rollcall_registry::model::feature_level::FeatureLevel;
use rollcall_testkit::load::ClosedLoop;
use tonic::{Code, Status};

/// The highest feature level that this version supports.
const NEWEST: u32 = FeatureLevel::NEWEST.0;

/// Flags that emulate a version from before feature levels were introduced.
const OLD_VERSION_FLAGS: [&str; 2] = ["--max-feature-level", "0"];

/// Keeps making idempotent calls to a device through one node.
fn keep_calling(api: Api, device_id: &'static str) -> ClosedLoop {
    let mut calls = ClosedLoop::default();
    calls.spawn_fn(Duration::from_millis(2), move |number| {
        let request = InvokeRequest {
            device_id: device_id.to_owned(),
            request_id: format!("{device_id}-{number}"),
            idempotent: true,
            ..call("levels", "echo")
        };
        let api = api.clone();
        async move { Ok(api.call(request).await.map(drop)?) }
    });
    calls
}

/// Returns the cluster's feature level and those of its nodes in name order, as reported by `from`.
async fn seen(from: &Node) -> anyhow::Result<(u32, Vec<u32>)> {
    let nodes = from.api()?.nodes().await?.into_iter().map(|node| node.feature_level).collect();
    Ok((from.api()?.cluster().await?.feature_level, nodes))
}

async fn levels_are(cluster: &Cluster, level: u32, of_nodes: &[u32]) -> anyhow::Result<()> {
    wait_until(
        &format!("the cluster is at feature level {level} with node levels {of_nodes:?}"),
        HEAL_TIMEOUT,
        async || {
            for node in cluster.running() {
                let seen = seen(&node).await?;
                ensure!(seen == (level, of_nodes.to_vec()), "{} reports {seen:?}", node.name);
            }
            Ok(())
        },
    )
    .await
}

/// Attaches and detaches devices on every node, and calls them through every node.
async fn works(cluster: &Cluster, when: &str) -> anyhow::Result<()> {
    for holder in cluster.running() {
        let name = format!("{when}-{}", holder.name);
        let device = DeviceBuilder::new(&name, "levels").attach(&[holder.device_url()]).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        for through in cluster.running() {
            through.api()?.echo("levels", &name).await?;
        }
        device.shutdown().await;
    }
    Ok(())
}

/// Proposes a `PackedBatch`, a Raft entry format that feature level 0 does not support. At that
/// level, the leader rejects the entry before appending it to the log. At the newest level, the
/// entry is appended, but is rejected when applied because it names an old incarnation of its node.
async fn packed_batch(cluster: &Cluster) -> anyhow::Result<propose_response::Result> {
    let leader = cluster.leader(HEAL_TIMEOUT).await?;
    let batch = PackedBatch { node_id: 1, incarnation: 1, number: 1, ..Default::default() };
    let encoded = Command { kind: Some(Kind::PackedBatch(batch)) }.encode_to_vec().into();
    propose(cluster, &leader, ProposeRequest { command: None, encoded }).await
}

/// Checks that setting a policy fails with an error that names the required feature level.
async fn policies_are_refused(through: &Node) -> anyhow::Result<()> {
    let policy = GroupPolicy {
        group: "levels".into(),
        default_timeout: Some(prost_types::Duration { seconds: 5, nanos: 0 }),
        ..GroupPolicy::default()
    };
    let request = SetGroupPolicyRequest { policy: Some(policy), update_mask: None };
    let answer = through.api()?.registry.set_group_policy(request).await;
    let refused = refusal(answer)?;
    ensure!(
        refused.code == Code::FailedPrecondition
            && refused.reason == "FEATURE_LEVEL_TOO_LOW"
            && refused.metadata.get("needed").is_some_and(|needed| needed == "1"),
        "{refused:?}"
    );
    Ok(())
}

async fn restart(cluster: &Cluster, node: &Node, flags: &[&str]) -> anyhow::Result<()> {
    ensure!(node.stop().await?.success(), "{} did not stop cleanly", node.name);
    node.start_with(flags)?;
    cluster.settled(FORM_TIMEOUT).await
}

/// Checks that a node with too low a feature level exits with instructions for the operator.
async fn is_refused(node: &Node) -> anyhow::Result<()> {
    node.start_with(&OLD_VERSION_FLAGS)?;
    let status = node.ended(HEAL_TIMEOUT).await?;
    let log = node.output()?;
    ensure!(
        status.code() == Some(1)
            && log.contains(&format!("feature level {NEWEST}"))
            && log.contains("max_feature_level"),
        "{status}:\n{log}"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn feature_level_rises_irreversibly_once_all_nodes_support_it() -> anyhow::Result<()> {
    let mut cluster = ClusterPlan::of(3).prepare().await?;
    let (one, two, old) = (cluster.node("n1")?, cluster.node("n2")?, cluster.node("n3")?);
    one.start()?;
    two.start()?;
    old.start_with(&OLD_VERSION_FLAGS)?;
    cluster.settled(FORM_TIMEOUT).await?;
    levels_are(&cluster, 0, &[NEWEST, NEWEST, 0]).await?;
    let called = DeviceBuilder::new("called", "levels").attach(&[one.device_url()]).await?;
    let calls = keep_calling(one.api()?, "called");
    works(&cluster, "mixed").await?;
    match packed_batch(&cluster).await {
        Err(error) => {
            let status = error.downcast_ref::<Status>().with_context(|| format!("{error:#}"))?;
            ensure!(status.code() == Code::FailedPrecondition, "{status:?}");
        }
        Ok(written) => bail!("entry that some members cannot decode was accepted: {written:?}"),
    }

    policies_are_refused(&old).await?;

    // A rollback is still possible: downgrade a node, then upgrade it again.
    restart(&cluster, &two, &OLD_VERSION_FLAGS).await?;
    levels_are(&cluster, 0, &[NEWEST, 0, 0]).await?;
    works(&cluster, "back").await?;
    restart(&cluster, &two, &[]).await?;
    levels_are(&cluster, 0, &[NEWEST, NEWEST, 0]).await?;

    restart(&cluster, &old, &[]).await?;
    levels_are(&cluster, NEWEST, &[NEWEST; 3]).await?;
    works(&cluster, "raised").await?;
    let written = packed_batch(&cluster).await?;
    ensure!(matches!(written, propose_response::Result::Rejected(_)), "{written:?}");
    let calls: u64 = calls.stop().await?.iter().sum();
    ensure!(calls > 100, "only {calls} calls were made");
    called.shutdown().await;
    wait_until("the metric reports the new feature level", SPREAD_TIMEOUT, async || {
        let level = metric(&two, "rollcall_feature_level").await?;
        ensure!(level == f64::from(NEWEST), "metric reports feature level {level}");
        Ok(())
    })
    .await?;
    let shown = two.cli(&["cluster", "status", "--output", "json"]).await?.json()?;
    ensure!(shown["feature_level"] == NEWEST, "`cluster status` should show the new feature level: {shown}");

    // From here on, nodes with a lower feature level are rejected.
    ensure!(old.stop().await?.success(), "{} did not stop cleanly", old.name);
    is_refused(&old).await?;
    let newcomer = cluster.add_node()?;
    is_refused(&newcomer).await?;
    old.start()?;
    newcomer.start()?;
    cluster.settled(FORM_TIMEOUT).await?;
    levels_are(&cluster, NEWEST, &[NEWEST; 4]).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn below_the_level_of_streams_replies_are_whole_and_tunnels_are_refused() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("max-feature-level", "8").start().await?;
    let node = &cluster.nodes[0];
    let _device = StreamingDevice::attach("box", "boxes", &cluster.device_urls()).await?;
    for caller in StreamCaller::available() {
        let reply = caller.open(node, ["boxes", "pattern", "1000000"]).await?.rest().await?;
        ensure!(reply == pattern(1_000_000), "{caller:?} read different bytes");
    }
    assert_eq!(metric(node, "rollcall_stream_requests_total").await?, 0.0);
    let forward = node.cli(&["forward", "boxes", "ssh", "--stdio"]).await?;
    let cause = "tunnels need feature level 9, but the cluster is at 8";
    ensure!(forward.code == Some(1) && forward.stderr.contains(cause), "{forward:?}");
    cluster.finish().await
}
