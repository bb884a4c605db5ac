//! Tests that requests too large for the Raft log are rejected with a reason and do not crash any
//! node.

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use prost::Message;
use rollcall_cluster_tests::{Cluster, DeviceBuilder, SPREAD_TIMEOUT, as_member, propose};
use rollcall_proto::{
    peer::{JoinRequest, ProposeRequest, join_response, propose_response},
    storage::{
        Addresses, AnyRecord, AssignedLabels, Batch, CloseSession, Command, DeviceName, Label, NodeUp,
        PutDevice, SessionChange, command::Kind, put_device, session_change,
    },
};
use rollcall_registry::model::feature_level::FeatureLevel;

/// A size in bytes that exceeds the limit for a Raft entry, but still fits in a message between
/// nodes.
const LARGE: usize = 3 * 1024 * 1024 / 2;

/// Returns the two requests with which a node can forward a Raft command to the leader: one
/// contains the command as a structured message, and the other contains it as pre-encoded bytes.
fn requests(kind: Kind) -> [ProposeRequest; 2] {
    let command = Command { kind: Some(kind) };
    let encoded = command.encode_to_vec().into();
    [
        ProposeRequest { command: Some(command), encoded: Bytes::new() },
        ProposeRequest { command: None, encoded },
    ]
}

fn name(device_id: &str) -> DeviceName {
    DeviceName { namespace: "default".into(), device_id: device_id.into() }
}

/// Returns Raft commands that exceed the entry size limit in different ways, each with a
/// description.
fn large_commands() -> Vec<(&'static str, Kind)> {
    let oversized = "x".repeat(LARGE);
    let labels = AssignedLabels { labels: vec![Label { key: "k".to_owned(), value: oversized.clone() }] };
    let record = PutDevice {
        device: Some(name("large")),
        expect: Some(put_device::Expect::Any(AnyRecord {})),
        new_etag: 7,
        labels: Some(labels),
        ..Default::default()
    };
    let close = |device_id: String| SessionChange {
        namespace: "default".into(),
        device_id,
        kind: Some(session_change::Kind::Close(CloseSession { epoch: 1 })),
    };
    let many_changes = (0..LARGE / 200).map(|number| close(format!("{number:0>180}"))).collect();
    let node_up = NodeUp {
        node_id: 1,
        storage_id: vec![1; 16].into(),
        addresses: Some(Addresses { peer: oversized.clone(), ..Default::default() }),
        ..Default::default()
    };
    vec![
        ("a record with an oversized label", Kind::PutDevice(record)),
        (
            "a batch with too many changes",
            Kind::Batch(Batch { node_id: 1, changes: many_changes, ..Default::default() }),
        ),
        (
            "a batch with one oversized change",
            Kind::Batch(Batch { node_id: 1, changes: vec![close(oversized)], ..Default::default() }),
        ),
        ("a node registration with an oversized address", Kind::NodeUp(node_up)),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_raft_entry_is_rejected_without_stopping_nodes() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let leader = cluster.leader(SPREAD_TIMEOUT).await?;
    let before = leader.api()?.cluster().await?;
    for (description, kind) in large_commands() {
        for node in &cluster.nodes {
            for request in requests(kind.clone()) {
                let encoding = if request.command.is_some() { "structured" } else { "pre-encoded" };
                let answer =
                    propose(&cluster, node, request).await.with_context(|| description.to_owned())?;
                match answer {
                    propose_response::Result::TooLarge(large) => {
                        ensure!(
                            large.bytes > large.limit,
                            "{description} ({encoding}) on {}: reported size should exceed the limit: {large:?}",
                            node.name
                        );
                    }
                    other => {
                        bail!("{description} ({encoding}) on {}: expected TooLarge, got {other:?}", node.name)
                    }
                }
            }
        }
    }
    for (description, name_bytes, addr_bytes) in
        [("name", LARGE, 10), ("address", 10, LARGE), ("address", 10, 2_000)]
    {
        let request = JoinRequest {
            name: "n".repeat(name_bytes),
            storage_id: vec![1; 16].into(),
            addresses: Some(Addresses { peer: "a".repeat(addr_bytes), ..Default::default() }),
            feature_level: FeatureLevel::NEWEST.0,
            ..Default::default()
        };
        match as_member(&leader)?.join(request).await?.into_inner().result {
            Some(join_response::Result::Refused(reason)) => {
                ensure!(
                    reason.contains("bytes"),
                    "rejection of an oversized {description} should mention its size: {reason}"
                );
            }
            other => bail!("join with an oversized {description} should be rejected, got {other:?}"),
        }
    }
    let after = leader.api()?.cluster().await?;
    ensure!((after.term, after.leader) == (before.term, before.leader), "leader or term changed");
    ensure!(leader.api()?.nodes().await?.len() == 3, "node with an oversized join request was admitted");
    let device = DeviceBuilder::new("plain", "sizes").attach(&[leader.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in &cluster.nodes {
        node.api()?.echo("sizes", &device.device_id).await?;
    }
    cluster.finish().await
}
