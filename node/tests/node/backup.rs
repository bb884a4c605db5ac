//! Tests backups of a single-node cluster through the API and the CLI.

use std::{
    io::Write,
    process::{Output, Stdio},
};

use rollcall_proto::api::{SaveSnapshotRequest, cluster_service_client::ClusterServiceClient};
use serde_json::Value;
use tokio::process::Command;

use super::support::{device::attach, node::TestNode};

async fn rollcall(arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rollcall"));
    command.args(arguments).env_remove("ROLLCALL_ADDR").stdin(Stdio::null());
    command.output().await.expect("failed to run rollcall")
}

/// Runs the `rollcall` binary with `input` piped to its stdin.
async fn rollcall_reading(input: &[u8], arguments: &[&str]) -> Output {
    let (reader, mut writer) = std::io::pipe().expect("failed to create a pipe");
    let mut command = Command::new(env!("CARGO_BIN_EXE_rollcall"));
    let running =
        command.args(arguments).stdin(reader).stdout(Stdio::piped()).stderr(Stdio::piped()).output();
    let input = input.to_owned();
    let writing = tokio::task::spawn_blocking(move || writer.write_all(&input));
    let output = running.await.expect("failed to run rollcall");
    writing.await.expect("writer task should not panic").expect("rollcall should read all of stdin");
    output
}

fn json(output: &Output) -> Value {
    assert_eq!(output.status.code(), Some(0), "{output:?}");
    serde_json::from_slice(&output.stdout).expect("JSON")
}

#[tokio::test(flavor = "multi_thread")]
async fn snapshot_stream_sends_manifest_then_file_data() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let mut client = ClusterServiceClient::new(node.api().await);
    let mut parts = client
        .save_snapshot(SaveSnapshotRequest::default())
        .await
        .expect("SaveSnapshot should succeed")
        .into_inner();
    let first = parts
        .message()
        .await
        .expect("snapshot stream should not fail")
        .expect("snapshot stream should not be empty");
    let manifest = first.manifest.expect("first part should contain the manifest");
    assert!(first.data.is_empty());
    assert_eq!((manifest.nodes, manifest.devices, manifest.sessions), (1, 1, 1));
    assert_eq!(manifest.saved_by, node.name());
    assert_eq!((manifest.cluster_id.len(), manifest.sha256.len()), (32, 64));
    let mut bytes = 0;
    while let Some(part) = parts.message().await.expect("snapshot stream should not fail") {
        assert!(part.manifest.is_none() && !part.data.is_empty());
        bytes += part.data.len() as u64;
    }
    assert_eq!(bytes, manifest.file_bytes);
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_can_be_inspected_and_restored_unless_corrupt() {
    let node = TestNode::ready(&[]).await;
    let _held = attach(node.devices().await, "phone-1", &["sign"], &[]).await;
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let path = |name: &str| directory.path().join(name).display().to_string();
    let (file, addr) = (path("registry.backup"), node.api_addr());

    let saved = json(&rollcall(&["snapshot", "save", &file, "--addr", &addr, "--output", "json"]).await);
    assert_eq!((&saved["devices"], &saved["file"]), (&Value::from(1), &Value::from(file.as_str())));
    let inspected = json(&rollcall(&["snapshot", "inspect", &file, "--output", "json"]).await);
    assert_eq!(saved, inspected);
    let text_output = rollcall(&["snapshot", "inspect", &file]).await;
    assert!(String::from_utf8_lossy(&text_output.stdout).contains("1 known, 1 connected"), "{text_output:?}");

    let data_dir = path("data");
    let restore = ["snapshot", "restore", &file, "--data-dir", &data_dir, "--name", "n9", "--output", "json"];
    let restored = json(&rollcall(&restore).await);
    assert_eq!((&restored["name"], &restored["devices"]), (&Value::from("n9"), &Value::from(1)));
    assert_ne!(restored["cluster_id"], saved["cluster_id"]);
    assert_eq!(
        rollcall(&restore).await.status.code(),
        Some(1),
        "second restore into the same directory should fail"
    );

    // Repeat through stdout and stdin, as when copying a backup out of and into a pod.
    let sent = rollcall(&["snapshot", "save", "-", "--addr", &addr]).await;
    assert!(String::from_utf8_lossy(&sent.stderr).starts_with("saved 1 devices at index"), "{sent:?}");
    let arrived = rollcall_reading(&sent.stdout, &["snapshot", "inspect", "-", "--output", "json"]).await;
    let (arrived, bytes) = (json(&arrived), sent.stdout.len());
    assert_eq!((&arrived["cluster_id"], &arrived["file_bytes"]), (&saved["cluster_id"], &Value::from(bytes)));
    let data_dir = path("from a pipe");
    let restore = ["snapshot", "restore", "-", "--data-dir", &data_dir, "--name", "n9", "--output", "json"];
    let restored = json(&rollcall_reading(&sent.stdout, &restore).await);
    assert_eq!(restored["devices"], 1);

    let mut damaged = std::fs::read(&file).expect("failed to read the backup file");
    *damaged.last_mut().expect("backup file should not be empty") ^= 1;
    std::fs::write(&file, damaged).expect("failed to write the corrupted backup");
    let refused = rollcall(&["snapshot", "inspect", &file]).await;
    assert_eq!(refused.status.code(), Some(4), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("SHA-256"), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_counts_only_intact_earlier_backups_of_the_same_cluster() {
    let (node, other) = (TestNode::ready(&[]).await, TestNode::ready(&[]).await);
    let directory = tempfile::tempdir().expect("failed to create a temporary directory");
    let path = |year: u32| directory.path().join(format!("rollcall-{year}0101T000000Z.backup"));
    let save = async |node: &TestNode, arguments: &[&str]| {
        let address = format!("http://{}", node.api_addr());
        let output = rollcall(&[&["snapshot", "save", "--addr", &address], arguments].concat()).await;
        assert!(output.status.success(), "{output:?}");
    };
    for (year, node) in [(2001, &other), (2002, &node), (2003, &node), (2004, &node), (2999, &node)] {
        save(node, &[&path(year).display().to_string()]).await;
    }
    let intact = std::fs::read(path(2004)).expect("failed to read the backup");
    std::fs::write(path(2004), &intact[..intact.len() - 20]).expect("failed to damage the backup");

    save(&node, &[&directory.path().display().to_string(), "--keep", "2"]).await;
    assert_eq!(
        [2001, 2002, 2003, 2004, 2999].map(|year| path(year).exists()),
        [true, false, true, true, true]
    );
    assert_eq!(directory.path().read_dir().expect("failed to list the backups").count(), 5);
}
