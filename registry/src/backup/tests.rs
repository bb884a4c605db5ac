//! Tests that a backup is either restored completely or rejected, and that the restored cluster has
//! a new identity.

mod device_commands;
mod recovery;

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    os::fd::OwnedFd,
    path::Path,
    sync::Arc,
    thread,
    time::{Duration, SystemTime},
};

use proptest::{collection::vec, prelude::*};
use rollcall_proto::storage;

use super::*;
use crate::{
    commands::{
        Batch, ChangeKind, Command, FoundCluster, FoundingMember, NodeUp, OpenSession, SessionChange,
    },
    limits::INDEX_LEAP,
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Incarnation, InstanceId,
            LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        node::Addresses,
        profile::Profile,
        record::RecordOwner,
        response::Response,
        state::State,
    },
    raft,
    storage::{DataDir, LogBackend, SledLog, SnapshotStore, StorageError, StoredLogId, StoredVote, identity},
    view::{DeviceFilter, DeviceView},
};

const TERM: u64 = 4;
const CLUSTER: ClusterId = ClusterId(9);

fn device(number: u8) -> DeviceKey {
    DeviceKey::new("", &format!("device-{number}"))
}

fn open(number: u8, attach_number: u64) -> SessionChange {
    let profile =
        Profile::new(["all"], [("floor", if number.is_multiple_of(2) { "0" } else { "1" })], ["echo"], 2);
    let open = OpenSession {
        instance: InstanceId(u64::from(number) + 1),
        attach_number: AttachNumber(attach_number),
        profile: Arc::new(profile),
        remote_addr: "10.0.0.1:1".into(),
        only_if: None,
    };
    SessionChange { device: device(number), kind: ChangeKind::Open(open) }
}

/// Builds the log of a three-node cluster with two nodes up. Each element of `batches` lists the
/// devices that attach in one batch of the first node.
fn commands(batches: &[Vec<u8>]) -> Vec<Command> {
    let member = |id: u64| FoundingMember {
        node: NodeId(id),
        name: format!("n{id}").into(),
        storage: StorageId(id.into()),
        addresses: Addresses { peer: format!("h{id}:7402"), ..Addresses::default() },
    };
    let up = |id: u64| NodeUp {
        node: NodeId(id),
        storage: StorageId(id.into()),
        boot: BootCounter(1),
        registration: RegistrationCounter(1),
        addresses: Addresses { peer: format!("h{id}:7402"), ..Addresses::default() },
        version: "1".into(),
        at: UnixMillis(1),
        feature_level: FeatureLevel::NEWEST,
    };
    let founding = FoundCluster {
        cluster_id: CLUSTER,
        members: (1..=3).map(member).collect(),
        token_key: [3; 32],
        epoch_base: 500,
        registration: Default::default(),
    };
    let mut commands = vec![Command::FoundCluster(founding), Command::NodeUp(up(1)), Command::NodeUp(up(2))];
    for (number, devices) in (1..).zip(batches) {
        let changes = devices.iter().map(|device| open(*device, number)).collect();
        // The first node's incarnation is the index of its `NodeUp` entry, which is 2.
        let (node, incarnation) = (NodeId(1), Incarnation(2));
        commands.push(Command::Batch(Batch {
            node,
            incarnation,
            number: BatchNumber(number),
            at: UnixMillis(1),
            changes,
        }));
    }
    commands
}

fn state(batches: &[Vec<u8>]) -> State {
    let mut state = State::new();
    for (index, command) in (1..).zip(commands(batches)) {
        let applied = state.apply(LogIndex(index), &command);
        assert!(!matches!(applied.response, Response::Refused(_)), "{command:?}: {}", applied.response);
    }
    state
}

fn membership() -> storage::Membership {
    let member = |id: u64| (id, storage::Member { name: format!("n{id}"), peer_addr: format!("h{id}:7402") });
    storage::Membership {
        configs: vec![storage::VoterSet { ids: vec![1, 2] }],
        members: (1..=3).map(member).collect(),
    }
}

fn about(state: &State) -> BackupInfo {
    BackupInfo {
        last_log_id: StoredLogId { term: TERM, leader: 2, index: state.applied_index().0 },
        membership: membership(),
        created_at: SystemTime::UNIX_EPOCH + Duration::from_millis(1_763_706_000_123),
        version: "0.1.0".to_owned(),
        saved_by: "n2".to_owned(),
    }
}

fn bytes(state: &State) -> Vec<u8> {
    let backup = Backup::of_view(about(state), &state.snapshot()).unwrap();
    let expected = backup.file_bytes();
    let mut bytes = Vec::new();
    backup.into_reader().read_to_end(&mut bytes).unwrap();
    assert_eq!(bytes.len() as u64, expected);
    bytes
}

fn saved(directory: &Path, state: &State) -> BackupFile {
    let path = directory.join("registry.backup");
    fs::write(&path, bytes(state)).unwrap();
    BackupFile::open(&path).unwrap()
}

fn target(directory: &Path) -> RestoreTarget {
    RestoreTarget { data_dir: directory.join("data"), name: "n9".to_owned(), peer_addr: "h9:7402".to_owned() }
}

/// Loads the state and membership that a restored node starts with.
fn restored_state(directory: &Path) -> (State, storage::SnapshotHeader) {
    let dir = DataDir::open(directory, "n9").unwrap();
    let file = SnapshotStore::open(&dir).unwrap().newest().unwrap();
    let (header, mut records) = raft::snapshot::open_records(&file).unwrap();
    let mut state = State::restore(&mut records).unwrap();
    state.advance(LogIndex(file.at().index));
    (state, header)
}

fn views(state: &State) -> Vec<DeviceView> {
    state.view().devices_after("", None, &DeviceFilter::default(), 1_000)
}

fn highest_epoch(state: &State) -> Epoch {
    let sessions = views(state).into_iter().filter_map(|view| view.session);
    sessions.map(|session| session.epoch).max().unwrap_or_default()
}

#[test]
fn manifest_describes_backup() {
    let directory = tempfile::tempdir().unwrap();
    let backup = saved(directory.path(), &state(&[vec![1, 2, 3], vec![2]]));
    let manifest = backup.manifest();
    assert_eq!((manifest.cluster(), manifest.index(), manifest.term()), (CLUSTER, LogIndex(5), TERM));
    assert_eq!(
        (manifest.voters(), manifest.learners()),
        (vec!["n1".into(), "n2".into()], vec!["n3".to_owned()])
    );
    assert_eq!((manifest.nodes(), manifest.devices(), manifest.sessions()), (3, 3, 3));
    assert_eq!((manifest.version(), manifest.saved_by()), ("0.1.0", "n2"));
    let created_at = manifest.created_at().unwrap().duration_since(SystemTime::UNIX_EPOCH).unwrap();
    assert_eq!(created_at, Duration::from_millis(1_763_706_000_123));
}

#[test]
fn any_flipped_byte_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let good = bytes(&state(&[vec![1, 2], vec![2]]));
    let path = directory.path().join("flipped");
    for at in 0..good.len() {
        for bit in [0x01, 0x80] {
            let mut bad = good.clone();
            bad[at] ^= bit;
            fs::write(&path, &bad).unwrap();
            let refused = BackupFile::open(&path).unwrap_err();
            assert!(
                matches!(refused, BackupError::Damaged { .. }),
                "unexpected error after flipping byte {at}: {refused}"
            );
        }
    }
}

#[test]
fn truncated_or_extended_backup_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let good = bytes(&state(&[vec![1, 2]]));
    let path = directory.path().join("cut");
    for length in 0..good.len() {
        fs::write(&path, &good[..length]).unwrap();
        assert!(
            matches!(BackupFile::open(&path), Err(BackupError::Damaged { .. })),
            "backup truncated to {length} bytes should be reported as damaged"
        );
    }
    fs::write(&path, [&good[..], b"x"].concat()).unwrap();
    let refused = BackupFile::open(&path).unwrap_err().to_string();
    assert!(refused.contains(&format!("found {}", good.len() + 1)), "{refused}");
}

#[test]
fn backup_read_from_pipe_is_validated() {
    let good = bytes(&state(&[vec![1, 2]]));
    let sent = |bytes: Vec<u8>| {
        let (reader, mut writer) = io::pipe().unwrap();
        let sending = thread::spawn(move || writer.write_all(&bytes));
        let read = BackupFile::read(File::from(OwnedFd::from(reader)), Path::new("-"));
        sending.join().unwrap().unwrap();
        read
    };
    let backup = sent(good.clone()).unwrap();
    assert_eq!((backup.manifest().devices(), backup.file_bytes()), (2, good.len() as u64));
    let cut = sent(good[..good.len() - 1].to_vec()).unwrap_err().to_string();
    assert!(cut.contains(&format!("expected {} bytes, found {}", good.len(), good.len() - 1)), "{cut}");
}

#[test]
fn non_backup_file_is_rejected() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("letter");
    fs::write(&path, "Dear Sir or Madam, ...........").unwrap();
    assert!(BackupFile::open(&path).unwrap_err().to_string().contains("does not start with a backup header"));
    let missing = BackupFile::open(&directory.path().join("none")).unwrap_err();
    assert!(matches!(missing, BackupError::Storage(StorageError::Io { .. })), "{missing}");
}

#[test]
fn format_1_stays_readable() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("format_1.backup");
    fs::write(&path, include_bytes!("format_1.backup")).unwrap();
    let backup = BackupFile::open(&path).unwrap();
    assert_eq!((backup.manifest().cluster(), backup.manifest().index()), (CLUSTER, LogIndex(5)));
    assert_eq!(
        (backup.manifest().nodes(), backup.manifest().devices(), backup.manifest().sessions()),
        (3, 2, 2)
    );
    restore(&backup, &target(directory.path())).unwrap();
    let (restored, _) = restored_state(&directory.path().join("data"));
    let keys: Vec<_> = views(&restored).into_iter().map(|view| view.key).collect();
    assert_eq!(keys, [device(1), device(2)]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn restore_keeps_records_drops_sessions_and_raises_epochs(
        batches in vec(vec(0_u8..20, 0..6), 1..6),
    ) {
        let directory = tempfile::tempdir().unwrap();
        let old = state(&batches);
        let new = restore(&saved(directory.path(), &old), &target(directory.path())).unwrap();
        let (mut state, header) = restored_state(&directory.path().join("data"));

        let record = |view: DeviceView| (view.key, view.profile, view.enabled);
        let records = |state: &State| views(state).into_iter().map(record).collect::<Vec<_>>();
        prop_assert_eq!(records(&state), records(&old));
        for view in views(&state) {
            prop_assert!(view.session.is_none(), "{} should have no session after the restore", view.key);
            // The device gets a full expiry period to connect to the new cluster.
            let is_timed = matches!(view.owner, RecordOwner::Device { away_since } if away_since > UnixMillis(1));
            prop_assert!(is_timed, "{:?}", view.owner);
            if old.view().device(&view.key).is_some_and(|before| before.session.is_some()) {
                let end = view.offline_after().map(|end| (end.node, end.ending));
                prop_assert_eq!(end, Some((NodeId(0), crate::model::session_end::EndReason::NodeLost.into())));
            }
        }
        prop_assert_eq!(state.view().cluster_id(), Some(new.cluster));
        prop_assert_ne!(new.cluster, CLUSTER);
        prop_assert_ne!(state.view().token_key(), old.view().token_key());
        let nodes = state.view().nodes();
        prop_assert_eq!(nodes.len(), 1);
        prop_assert_eq!((nodes[0].id, nodes[0].name.as_str(), nodes[0].up), (NodeId(4), "n9", false));
        let members = header.membership.unwrap();
        prop_assert_eq!(&members.configs[0].ids, &vec![4]);
        prop_assert_eq!(&members.members[&4].peer_addr, "h9:7402");

        let index = LogIndex(state.applied_index().0 + 1);
        let up = NodeUp {
            node: new.node,
            storage: nodes[0].storage,
            boot: BootCounter(1),
            registration: RegistrationCounter(1),
            addresses: Addresses::default(),
            version: "1".into(),
            at: UnixMillis(1),
            feature_level: FeatureLevel::NEWEST,
        };
        state.apply(index, &Command::NodeUp(up));
        let changes = (0..20).map(|number| open(number, 100)).collect();
        let batch = Batch { node: new.node, incarnation: Incarnation(index.0), number: BatchNumber(1), at: UnixMillis(1), changes };
        state.apply(LogIndex(index.0 + 1), &Command::Batch(batch));
        prop_assert_eq!(state.view().counts().sessions, 20);
        // Epochs must stay ahead even if the old cluster keeps running for a long time.
        let long_after = LogIndex(old.applied_index().0 + 1_000_000_000);
        prop_assert!(new.index > long_after, "restored index {} should be far ahead of the old cluster", new.index);
        let long_after = Epoch::new(500, long_after, 0);
        for view in views(&state) {
            let epoch = view.session.unwrap().epoch;
            prop_assert!(epoch > highest_epoch(&old) && epoch > long_after, "epoch {} should exceed all epochs of the old cluster", epoch);
        }
    }
}

#[test]
fn restored_cluster_rejects_stale_attach() {
    let directory = tempfile::tempdir().unwrap();
    let new =
        restore(&saved(directory.path(), &state(&[vec![1], vec![1]])), &target(directory.path())).unwrap();
    let (mut state, _) = restored_state(&directory.path().join("data"));
    let storage = state.view().nodes()[0].storage;
    let up = NodeUp {
        node: new.node,
        storage,
        boot: BootCounter(1),
        registration: RegistrationCounter(1),
        addresses: Addresses::default(),
        version: "1".into(),
        at: UnixMillis(1),
        feature_level: FeatureLevel::NEWEST,
    };
    state.apply(LogIndex(new.index.0 + 1), &Command::NodeUp(up));
    let batch = Batch {
        node: new.node,
        incarnation: Incarnation(new.index.0 + 1),
        number: BatchNumber(1),
        at: UnixMillis(1),
        changes: vec![open(1, 1)],
    };
    let applied = state.apply(LogIndex(new.index.0 + 2), &Command::Batch(batch));
    let Response::Batch(outcome) = applied.response else { panic!("{}", applied.response) };
    assert_eq!(outcome.refused.len(), 1, "attach older than the one in the backup should be rejected");
}

#[test]
fn restored_directory_has_single_voter_and_uncommitted_vote() {
    let directory = tempfile::tempdir().unwrap();
    let new = restore(&saved(directory.path(), &state(&[vec![1]])), &target(directory.path())).unwrap();
    let dir = DataDir::open(&directory.path().join("data"), "n9").unwrap();
    let log = SledLog::open(&dir).unwrap();
    let at = StoredLogId { term: TERM + 1, leader: 4, index: 4 + INDEX_LEAP };
    assert_eq!((log.state().purged, log.state().last), (Some(at), Some(at)));
    assert_eq!(log.vote(), Some(StoredVote { term: TERM + 1, node: 4, committed: false }));
    let identity = identity::load(&dir).unwrap().unwrap();
    assert_eq!((identity.name.as_str(), identity.node_id, identity.boot_counter), ("n9", 4, 0));
    assert_eq!(identity.cluster_id.as_ref(), new.cluster.to_bytes());
}

#[test]
fn restore_requires_empty_directory() {
    let directory = tempfile::tempdir().unwrap();
    let backup = saved(directory.path(), &state(&[vec![1]]));
    let target = target(directory.path());
    restore(&backup, &target).unwrap();
    assert!(matches!(restore(&backup, &target), Err(BackupError::NotEmpty { .. })));
    let _running = DataDir::open(&target.data_dir, "n9").unwrap();
    let refused = restore(&backup, &target);
    assert!(matches!(refused, Err(BackupError::Storage(StorageError::InUse { .. }))), "{refused:?}");
}

#[test]
fn directory_in_use_is_restored_at_next_start() {
    let directory = tempfile::tempdir().unwrap();
    let (backup, target) = (saved(directory.path(), &state(&[vec![1]])), target(directory.path()));
    let previous = restore(&backup, &target).unwrap();
    let running = DataDir::open(&target.data_dir, "n9").unwrap();
    let new = restore_at_next_start(&backup, &target).unwrap();
    assert!(matches!(restore_at_next_start(&backup, &target), Err(BackupError::Waiting { .. })));
    let cluster = |dir: &DataDir| identity::load(dir).unwrap().unwrap().cluster_id;
    assert_eq!(
        cluster(&running)[..],
        previous.cluster.to_bytes(),
        "running node's data directory should be unchanged"
    );
    drop(running);
    let started = DataDir::open(&target.data_dir, "n9").unwrap();
    assert_eq!(cluster(&started)[..], new.cluster.to_bytes());
    assert!(target.data_dir.join(format!("before-{}", new.cluster)).join("identity").is_file());
}
