//! Tests that commands and snapshots round-trip, and that no input makes a decoder panic.

use std::sync::Arc;

use compact_str::CompactString;
use proptest::{
    collection::{btree_map, btree_set, vec},
    prelude::*,
};
use prost::Message;
use rollcall_proto::storage::{self as proto, command::Kind};
use rollcall_registry::{
    codec::{CodecError, command_from_proto, command_to_proto, profile_from_proto, profile_to_proto},
    commands::{
        Batch, ChangeKind, Command, Expect, FoundCluster, FoundingMember, NodeUp, OpenSession, PutDevice,
        SessionChange,
    },
    limits::SNAPSHOT_RECORD_BYTES,
    model::{
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, BootCounter, ClusterId, DeviceKey, Epoch, Etag, Incarnation,
            InstanceId, LogIndex, NodeId, RegistrationCounter, StorageId, UnixMillis,
        },
        node::Addresses,
        profile::Profile,
        snapshot::RestoreError,
        state::State,
    },
};

use crate::any_command::{any_command, any_message};

fn text() -> impl Strategy<Value = CompactString> {
    "\\PC{0,30}".prop_map(CompactString::from)
}

fn profile() -> impl Strategy<Value = Profile> {
    let names = || btree_set(text(), 0..4);
    let pairs = || btree_map(text(), text(), 0..4);
    (names(), pairs(), names(), 1..=u32::MAX, pairs(), text()).prop_map(
        |(groups, labels, actions, capacity, descriptions, agent)| Profile {
            agent,
            descriptions: descriptions.into_iter().collect(),
            groups: groups.into_iter().collect(),
            labels: labels.into_iter().collect(),
            actions: actions.into_iter().collect(),
            capacity,
        },
    )
}

/// Returns the snapshot after applying `commands`.
fn snapshot_of(commands: &[Command]) -> Vec<u8> {
    let mut state = State::new();
    for (index, command) in (1..).zip(commands) {
        state.apply(LogIndex(index), command);
    }
    let mut bytes = Vec::new();
    state.snapshot().write(&mut bytes).unwrap();
    bytes
}

/// Returns the commands that create a cluster with one live node that holds devices.
fn running_cluster() -> Vec<Command> {
    let member = FoundingMember {
        node: NodeId(1),
        name: "n1".into(),
        storage: StorageId(1),
        addresses: Addresses::default(),
    };
    let open = |device: &str| SessionChange {
        device: DeviceKey::new("", device),
        kind: ChangeKind::Open(OpenSession {
            instance: InstanceId(1),
            attach_number: AttachNumber(1),
            profile: Arc::new(Profile::new(["sign"], [("site", "hz1")], ["echo"], 2)),
            remote_addr: "".into(),
            only_if: None,
        }),
    };
    let up = NodeUp {
        node: NodeId(1),
        storage: StorageId(1),
        boot: BootCounter(1),
        registration: RegistrationCounter(1),
        addresses: Addresses::default(),
        version: "1".into(),
        at: UnixMillis(1),
        feature_level: FeatureLevel::NEWEST,
    };
    vec![
        Command::FoundCluster(FoundCluster {
            cluster_id: ClusterId(1),
            members: vec![member],
            token_key: [1; 32],
            epoch_base: 0,
            registration: Default::default(),
        }),
        Command::NodeUp(up),
        Command::Batch(Batch {
            node: NodeId(1),
            incarnation: Incarnation(2),
            number: BatchNumber(1),
            changes: vec![open("a"), open("b"), open("a")],
            at: UnixMillis(2),
        }),
        Command::PutDevice(PutDevice {
            device: DeviceKey::new("", "b"),
            expect: Expect::AnyRecord,
            new_etag: Etag(3),
            groups: Some(vec!["all".into()]),
            labels: Some(vec![("site".into(), "hz2".into())]),
            enabled: Some(false),
        }),
    ]
}

/// Encodes `batch` as the logs of feature level 0 contain it.
fn by_change(batch: &Batch) -> proto::Batch {
    use proto::session_change::Kind;
    let change = |change: &SessionChange| proto::SessionChange {
        namespace: change.device.namespace.to_string(),
        device_id: change.device.device.to_string(),
        kind: Some(match &change.kind {
            ChangeKind::Open(open) => Kind::Open(proto::OpenSession {
                instance: open.instance.0,
                attach_number: open.attach_number.0,
                profile: Some(profile_to_proto(&open.profile)),
                remote_addr: open.remote_addr.to_string(),
                only_if_epoch: open.only_if.map_or(0, |epoch| epoch.0),
            }),
            ChangeKind::Close(epoch, _) => Kind::Close(proto::CloseSession { epoch: epoch.0 }),
            ChangeKind::Update(epoch, profile) => Kind::Update(proto::UpdateSession {
                epoch: epoch.0,
                profile: Some(profile_to_proto(profile)),
            }),
        }),
    };
    proto::Batch {
        node_id: batch.node.0,
        incarnation: batch.incarnation.0,
        number: batch.number.0,
        changes: batch.changes.iter().map(change).collect(),
        at_unix_ms: batch.at.0,
    }
}

proptest! {
    #[test]
    fn command_conversion_preserves_all_fields(written in any_message()) {
        let command = command_from_proto(written.clone()).unwrap();
        match (&command, &written.kind) {
            (Command::Batch(batch), Some(Kind::Batch(written))) => prop_assert_eq!(&by_change(batch), written),
            _ => prop_assert_eq!(command_to_proto(&command), written),
        }
    }

    #[test]
    fn commands_round_trip(command in any_command()) {
        let bytes = command_to_proto(&command).encode_to_vec();
        let read = proto::Command::decode(bytes.as_slice()).unwrap();
        prop_assert_eq!(command_from_proto(read).unwrap(), command);
    }

    #[test]
    fn unsorted_profile_is_canonicalized(profile in profile()) {
        let mut written = profile_to_proto(&profile);
        written.groups.reverse();
        written.labels.reverse();
        written.actions.extend(written.actions.clone());
        prop_assert_eq!(profile_from_proto(written), profile);
    }

    #[test]
    fn arbitrary_commands_apply_without_panic(commands in vec(any_command(), 0..20)) {
        // The state must round-trip through a snapshot after commands with extreme numbers and
        // names, whether or not they were rejected.
        let mut all = running_cluster();
        all.extend(commands);
        let bytes = snapshot_of(&all);
        State::restore(&mut bytes.as_slice()).unwrap();
    }

    #[test]
    fn decoding_random_bytes_never_panics(bytes in vec(any::<u8>(), 0..300)) {
        if let Ok(command) = proto::Command::decode(bytes.as_slice()) {
            let _ = command_from_proto(command);
        }
        let _ = State::restore(&mut bytes.as_slice());
    }

    #[test]
    fn corrupt_snapshot_is_rejected_or_satisfies_invariants(at in any::<prop::sample::Index>(), byte in any::<u8>()) {
        let mut bytes = snapshot_of(&running_cluster());
        let at = at.index(bytes.len());
        bytes[at] = byte;
        if let Ok(state) = State::restore(&mut bytes.as_slice()) {
            rollcall_registry::model::invariants::one_valid_holder(&state).unwrap();
            rollcall_registry::model::invariants::counts_equal_rows(&state).unwrap();
        }
    }

    #[test]
    fn snapshot_truncated_within_record_is_rejected(cut in any::<prop::sample::Index>()) {
        let bytes = snapshot_of(&running_cluster());
        let cut = cut.index(bytes.len());
        let mut ends = vec![0];
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            proto::SnapshotRecord::decode_length_delimited(&mut rest).unwrap();
            ends.push(bytes.len() - rest.len());
        }
        let whole_records = ends.contains(&cut) && cut > 0;
        prop_assert_eq!(State::restore(&mut &bytes[..cut]).is_ok(), whole_records);
    }
}

#[test]
fn unknown_command_kind_is_rejected() {
    let unknown = proto::Command { kind: None };
    assert_eq!(command_from_proto(unknown), Err(CodecError::UnknownKind("a command")));
}

#[test]
fn oversized_record_length_is_rejected_before_allocation() {
    let mut bytes = Vec::new();
    prost::encoding::encode_varint(SNAPSHOT_RECORD_BYTES as u64 + 1, &mut bytes);
    let refused = State::restore(&mut bytes.as_slice());
    assert!(matches!(refused, Err(RestoreError::TooLong { record: 0, .. })));
}

#[test]
fn packed_batch_with_missing_columns_is_rejected() {
    let Command::Batch(mut batch) = running_cluster().remove(2) else { panic!("expected a batch command") };
    let device = DeviceKey::new("", "a");
    batch.changes.push(SessionChange {
        device: device.clone(),
        kind: ChangeKind::Close(Epoch(1), Default::default()),
    });
    batch.changes.push(SessionChange { device, kind: ChangeKind::Update(Epoch(1), Arc::default()) });
    let written = command_to_proto(&Command::Batch(batch));
    let Some(Kind::PackedBatch(whole)) = &written.kind else { panic!("expected a packed batch") };
    let corruptions: [fn(&mut proto::PackedBatch); 15] = [
        |it| _ = it.names.pop(),
        |it| _ = it.profiles.pop(),
        |it| _ = it.namespaces.pop(),
        |it| _ = it.device_ids.pop(),
        |it| _ = it.device_id_bytes.pop(),
        |it| _ = it.instances.pop(),
        |it| _ = it.attach_numbers.pop(),
        |it| _ = it.remote_addr_bytes.pop(),
        |it| _ = it.only_if_epochs.pop(),
        |it| _ = it.profile_positions.pop(),
        |it| _ = it.epochs.pop(),
        |it| it.kinds[0] = 0,
        |it| it.kinds[0] = 77,
        |it| _ = it.profiles[0].labels.pop(),
        |it| it.profiles[0].groups[0] = u32::MAX,
    ];
    for (number, corrupt) in corruptions.into_iter().enumerate() {
        let mut batch = whole.clone();
        corrupt(&mut batch);
        let refused = command_from_proto(proto::Command { kind: Some(Kind::PackedBatch(batch)) });
        assert!(refused.is_err(), "malformed batch {number} should be rejected");
    }
    assert!(command_from_proto(written).is_ok());
}
