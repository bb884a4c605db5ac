//! Tests of joins, restarts and watches in clusters with compacted logs.

use bytes::Bytes;
use rollcall_proto::{
    peer::{
        InstallSnapshotRequest, SnapshotHead, install_snapshot_request::Part,
        raft_service_client::RaftServiceClient,
    },
    storage::{SnapshotHeader, Vote},
};
use rollcall_registry::{
    Cursor, Registrar, WatchError,
    limits::SNAPSHOT_PROGRESS,
    model::ids::{LogIndex, NodeId},
    raft::MemberId,
};
use tokio_stream::{Stream, StreamExt};
use tonic::{Code, Request, Status};

use crate::cluster::{Node, NodeSetup, cluster, device, open_session, setups, start, stop_all};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_node_catches_up_after_log_compaction() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let mut nodes = cluster(&founders).await;
    let phone = device("phone");
    let opened = nodes[0].registry.open(phone.clone(), open_session(1)).await.unwrap();
    for node in &nodes {
        node.wait_applied(opened.index).await;
        assert!(node.registry.compact_log().await.unwrap() >= opened.index);
    }

    let mut newcomer = start(&setups(root.path(), &["n4"])[0], &founders, 0).await;
    newcomer.wait_joined().await;
    newcomer.wait_applied(opened.index).await;
    assert_eq!(newcomer.holder(&phone), Some((nodes[0].id(), opened.epoch)));
    let cluster = newcomer.registry.status().cluster_id.unwrap();
    let before = Cursor { cluster, index: LogIndex(1), position: 0 };
    let watch = newcomer.registry.watch(Some(before));
    assert!(
        matches!(watch, Err(WatchError::TooOld { .. })),
        "watch from before the snapshot should fail with TooOld"
    );
    let mine = device("mine");
    let here = newcomer.registry.open(mine.clone(), open_session(1)).await.unwrap();
    nodes[0].wait_applied(here.index).await;
    assert_eq!(nodes[0].holder(&mine), Some((newcomer.id(), here.epoch)));
    nodes.push(newcomer);
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn restart_from_snapshot_rejects_older_watch_cursors() {
    let root = tempfile::tempdir().unwrap();
    let setup = &setups(root.path(), &["n1"])[0];
    let alone = std::slice::from_ref(setup);
    let node = cluster(alone).await.remove(0);
    let phone = device("phone");
    let opened = node.registry.open(phone.clone(), open_session(1)).await.unwrap();
    let compacted = node.registry.compact_log().await.unwrap();
    let cluster = node.registry.status().cluster_id.unwrap();
    node.stop().await;

    // No peer is running, so the node can only use its own data directory.
    let mut node = start(setup, alone, 1).await;
    node.wait_applied(compacted).await;
    node.wait_joined().await;
    assert!(node.registry.view().device(&phone).is_some(), "device record should survive the restart");
    let before = Cursor { cluster, index: LogIndex(1), position: 0 };
    assert!(matches!(node.registry.watch(Some(before)), Err(WatchError::TooOld { .. })));
    let after = Cursor { cluster, index: compacted, position: u32::MAX };
    let mut watch = node.registry.watch(Some(after)).unwrap();
    let again = node.registry.open(phone, open_session(2)).await.unwrap();
    assert!(again.epoch > opened.epoch);
    while watch.next().await.unwrap().cursor.index < again.index {}
    node.stop().await;
}

/// Sends a snapshot as a leader would, and returns the receiver's error.
async fn send_snapshot(
    setup: &NodeSetup,
    node: &Node,
    head: SnapshotHead,
    body: impl Stream<Item = Bytes> + Send + 'static,
) -> Status {
    let cluster = node.registry.status().cluster_id.unwrap();
    let parts = body.map(Part::Data);
    let parts = tokio_stream::once(Part::Head(head)).chain(parts);
    let mut request = Request::new(parts.map(|part| InstallSnapshotRequest { part: Some(part) }));
    MemberId { cluster, node: NodeId(2) }.write_headers(node.id(), request.metadata_mut());
    let mut leader = RaftServiceClient::connect(format!("http://{}", setup.addr)).await.unwrap();
    let answer = tokio::time::timeout(SNAPSHOT_PROGRESS * 2, leader.install_snapshot(request)).await;
    answer
        .expect("timed out waiting for the snapshot response")
        .expect_err("invalid snapshot should be rejected")
}

fn files(setup: &NodeSetup) -> Vec<String> {
    let entries = std::fs::read_dir(setup.dir.join("snapshots")).unwrap();
    entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_mismatching_header_is_rejected_and_leaves_no_file() {
    let root = tempfile::tempdir().unwrap();
    let founders = setups(root.path(), &["n1", "n2", "n3"]);
    let nodes = cluster(&founders).await;
    let (setup, node) = (&founders[0], &nodes[0]);
    let before = files(setup);
    let body = Bytes::from_static(b"0123456789");
    let head = |format: u32| SnapshotHead {
        vote: Some(Vote { term: 1, node: 2, committed: true }),
        header: Some(SnapshotHeader { format, ..SnapshotHeader::default() }),
        bytes: 10,
        crc32c: crc32c::crc32c(b"0123456789"),
    };
    let once = |body: &Bytes| tokio_stream::once(body.clone());

    let newer = send_snapshot(setup, node, head(99), once(&body)).await;
    assert_eq!(newer.code(), Code::FailedPrecondition);
    assert!(newer.message().contains("format 99") && newer.message().contains("upgrade"), "{newer}");
    let damaged = send_snapshot(setup, node, SnapshotHead { crc32c: 1, ..head(1) }, once(&body)).await;
    assert_eq!(damaged.code(), Code::DataLoss);
    let longer = send_snapshot(setup, node, SnapshotHead { bytes: 9, ..head(1) }, once(&body)).await;
    assert_eq!(longer.code(), Code::DataLoss);
    let cut_short = send_snapshot(setup, node, SnapshotHead { bytes: 11, ..head(1) }, once(&body)).await;
    assert_eq!(cut_short.code(), Code::DataLoss);
    let silent = send_snapshot(setup, node, head(1), tokio_stream::pending()).await;
    assert_eq!(silent.code(), Code::DeadlineExceeded);

    assert_eq!(files(setup), before, "rejected snapshots should leave no files");
    let opened = nodes[1].registry.open(device("phone"), open_session(1)).await.unwrap();
    node.wait_applied(opened.index).await;
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_survives_snapshot_write_failure() {
    let root = tempfile::tempdir().unwrap();
    let setup = &setups(root.path(), &["n1"])[0];
    let node = cluster(std::slice::from_ref(setup)).await.remove(0);
    let snapshots = setup.dir.join("snapshots");
    std::fs::remove_dir_all(&snapshots).unwrap();
    let refused = node.registry.compact_log().await.unwrap_err();
    assert!(refused.contains("the snapshot could not be written: cannot create"), "{refused}");

    let opened = node.registry.open(device("phone"), open_session(1)).await.unwrap();
    std::fs::create_dir(&snapshots).unwrap();
    assert!(node.compact().await >= opened.index, "snapshot should include the last entry");
    node.stop().await;
}
