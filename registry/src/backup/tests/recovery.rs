//! Tests for recovering a cluster from its last surviving node.

use prost::Message;

use super::*;
use crate::{codec::command_to_proto, storage::StoredEntry};

/// Creates a data directory whose log contains `batches`, with the last entry uncommitted.
async fn write_directory(directory: &Path, batches: &[Vec<u8>]) {
    let dir = DataDir::open(directory, "n2").unwrap();
    let member = storage::NodeIdentity {
        format: identity::FORMAT,
        name: "n2".to_owned(),
        storage_id: vec![2; 16].into(),
        boot_counter: 1,
        cluster_id: CLUSTER.to_bytes().to_vec().into(),
        node_id: 2,
        ..Default::default()
    };
    identity::save(&dir, &member).unwrap();
    let log = SledLog::open(&dir).unwrap();
    let first = storage::entry::Payload::Membership(membership());
    let commands = commands(batches);
    let commands = commands.iter().map(|command| storage::entry::Payload::Command(command_to_proto(command)));
    let payloads = std::iter::once(first).chain(commands);
    let entries: Vec<StoredEntry> =
        (0..).zip(payloads).map(|(index, payload)| entry(index, payload)).collect();
    let last = entries.last().unwrap().log_id;
    log.append(entries, Box::new(|done| done.unwrap())).await.unwrap();
    log.save_committed(Some(StoredLogId { index: last.index - 1, ..last })).unwrap();
    log.save_vote(StoredVote { term: TERM, node: 1, committed: true }).await.unwrap();
    log.close().await.unwrap();
}

fn entry(index: u64, payload: storage::entry::Payload) -> StoredEntry {
    let log_id = StoredLogId { term: TERM, leader: 1, index };
    let entry = storage::Entry {
        log_id: Some(storage::LogId { term: TERM, leader: 1, index }),
        payload: Some(payload),
    };
    StoredEntry { log_id, bytes: entry.encode_to_vec().into() }
}

#[tokio::test(flavor = "multi_thread")]
async fn recovery_reports_possible_losses_and_keeps_all_records() {
    let directory = tempfile::tempdir().unwrap();
    write_directory(directory.path(), &[vec![1, 2], vec![3]]).await;
    let path = directory.path().to_owned();
    let recovered = tokio::task::spawn_blocking(move || {
        let survivor = Survivor::examine(&path).unwrap();
        let report = survivor.report().clone();
        assert_eq!((report.cluster, report.name.as_str(), report.node), (CLUSTER, "n2", NodeId(2)));
        assert_eq!((report.last_log, report.last_term, report.snapshot), (LogIndex(5), TERM, None));
        assert_eq!(report.committed, Some(LogIndex(4)));
        assert_eq!(
            (report.voters, report.lost_voters),
            (vec!["n1".into(), "n2".into()], vec!["n1".to_owned()])
        );
        assert_eq!((report.devices, report.sessions), (3, 3));
        survivor.recover().unwrap()
    });
    let recovered = recovered.await.unwrap();
    let (state, header) = restored_state(directory.path());
    let names: Vec<_> = views(&state).iter().map(|view| view.key.device.to_string()).collect();
    assert_eq!(
        names,
        ["device-1", "device-2", "device-3"],
        "recovery should keep entries not known to be committed"
    );
    assert_eq!(state.view().counts().sessions, 0);
    assert_eq!((recovered.node, recovered.name.as_str()), (NodeId(4), "n2"));
    assert_eq!(recovered.index, state.applied_index());
    assert!(
        recovered.index > LogIndex(1_000_000_000),
        "recovery should not reuse the indexes of lost entries"
    );
    assert_eq!(header.membership.unwrap().members[&4].peer_addr, "h2:7402");
    let archive = recovered.archive.unwrap();
    assert!(archive.join("log").is_dir() && archive.join("identity").is_file());
}

#[tokio::test(flavor = "multi_thread")]
async fn examine_is_read_only_and_recovery_is_repeatable() {
    let directory = tempfile::tempdir().unwrap();
    write_directory(directory.path(), &[vec![1]]).await;
    let path = directory.path().to_owned();
    let (first, second) = tokio::task::spawn_blocking(move || {
        let report = Survivor::examine(&path).unwrap().report().clone();
        assert_eq!(Survivor::examine(&path).unwrap().report(), &report);
        let first = Survivor::examine(&path).unwrap().recover().unwrap();
        (first, Survivor::examine(&path).unwrap().recover().unwrap())
    })
    .await
    .unwrap();
    assert_eq!((first.node, second.node), (NodeId(4), NodeId(5)));
    assert!(second.epoch_base > first.epoch_base && second.cluster != first.cluster);
    assert!(second.devices == 1 && second.index > first.index);
}

#[tokio::test]
async fn directory_without_member_cannot_be_recovered() {
    let directory = tempfile::tempdir().unwrap();
    let none = directory.path().join("none");
    assert!(matches!(Survivor::examine(&none), Err(BackupError::NoMember { .. })));
    assert!(!none.exists());
    assert!(matches!(Survivor::examine(directory.path()), Err(BackupError::NoMember { .. })));
}
