//! Tests the read consistency levels: local, read-after-write and linearizable.

use anyhow::{Context, ensure};
use rollcall_cluster_tests::{
    Cluster, HEAL_TIMEOUT, Node, history::Journal, invariants::reads_reach_their_index, refusal,
    testbed::read_replica, wait_until,
};
use rollcall_proto::api::{Consistency, CreateDeviceRequest, GetDeviceRequest, GetDeviceResponse};
use tonic::Status;

async fn read(
    node: &Node,
    device_id: &str,
    consistency: Consistency,
    min_index: u64,
) -> anyhow::Result<Result<GetDeviceResponse, Status>> {
    let device_id = device_id.to_owned();
    let request =
        GetDeviceRequest { device_id, consistency: consistency.into(), min_index, ..Default::default() };
    Ok(node.api()?.registry.get_device(request).await.map(tonic::Response::into_inner))
}

async fn create(node: &Node, device_id: &str) -> anyhow::Result<u64> {
    let request = CreateDeviceRequest { device_id: device_id.into(), ..Default::default() };
    Ok(node.api()?.registry.create_device(request).await?.into_inner().index)
}

#[tokio::test(flavor = "multi_thread")]
async fn min_index_and_linearizable_reads_see_writes_on_all_nodes() -> anyhow::Result<()> {
    let (cluster, journal) = (Cluster::start(3).await?, Journal::default());
    for round in 0..15 {
        let device_id = format!("pad-{round}");
        let index = create(&cluster.nodes[round % 3], &device_id).await?;
        for node in &cluster.nodes {
            let seen = read_replica(&node.api()?, &journal, &device_id, index).await;
            seen.with_context(|| format!("read on {} with min_index {index} failed", node.name))?;
        }
        let device_id = format!("tab-{round}");
        create(&cluster.nodes[round % 3], &device_id).await?;
        for node in &cluster.nodes {
            let seen = read(node, &device_id, Consistency::Linearizable, 0).await?;
            seen.with_context(|| format!("linearizable read on {} failed", node.name))?;
        }
    }
    let older = reads_reach_their_index(&journal.replicas());
    ensure!(older.is_empty(), "{older:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn only_local_reads_succeed_without_quorum() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let last = cluster.node("n2")?;
    let index = create(&last, "pad").await?;
    for name in ["n1", "n3"] {
        cluster.node(name)?.kill9()?;
    }
    let refused = wait_until("a linearizable read is refused", HEAL_TIMEOUT, async || {
        refusal(read(&last, "pad", Consistency::Linearizable, 0).await?)
    })
    .await?;
    ensure!(refused.reason == "NO_LEADER", "{refused:?}");
    let local = read(&last, "pad", Consistency::Local, 0)
        .await?
        .context("local read should succeed without a quorum")?;
    ensure!(local.index >= index);
    read(&last, "pad", Consistency::Local, local.index)
        .await?
        .context("read at an applied index should succeed without a quorum")?;
    let ahead = refusal(read(&last, "pad", Consistency::Local, local.index + 1_000).await?)?;
    ensure!(ahead.reason == "REPLICA_BEHIND", "{ahead:?}");
    cluster.finish().await
}
