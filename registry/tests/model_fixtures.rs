//! Compatibility tests with bytes that released versions wrote to logs and snapshots.
//!
//! These must remain readable forever. Never change a fixture; add a new one for a new format.

use std::{sync::Arc, time::Duration};

use prost::Message;
use rollcall_proto::storage as proto;
use rollcall_registry::{
    codec::{command_from_proto, command_to_proto},
    commands::{
        Batch, ChangeKind, Command, DeviceCommandChange, Expect, OpenSession, PutToken, SessionChange,
        SetAccessRules, SetGroupPolicy, SetZone,
    },
    model::{
        device_command::DeviceCommandState,
        feature_level::FeatureLevel,
        ids::{
            AttachNumber, BatchNumber, DeviceCommandId, DeviceKey, Epoch, Etag, Incarnation, InstanceId,
            LogIndex, NodeId, UnixMillis,
        },
        invariants,
        policy::{GroupPolicy, RegistrationMode, RegistrationPolicy},
        profile::Profile,
        record::RecordOwner,
        state::State,
    },
};

/// The log of a small cluster: `FoundCluster`, `NodeUp`, a batch with two opens, a close and an
/// update, `AdmitNode` and `NodeDown`.
const LOG_WITHOUT_RECORDS: &str = include_str!("fixtures/log_without_records.hex");
/// The snapshot after those entries.
const SNAPSHOT_WITHOUT_RECORDS: &str = include_str!("fixtures/snapshot_without_records.hex");
/// Every command that affects records, and a timestamped batch in the level 0 encoding.
const LOG_WITH_RECORDS: &str = include_str!("fixtures/log_with_records.hex");
/// A packed batch with opens in two namespaces (one of them conditional), an update and a close.
const PACKED_BATCH: &str = include_str!("fixtures/packed_batch.hex");
/// The snapshot after `LOG_WITHOUT_RECORDS` followed by `LOG_WITH_RECORDS`.
const SNAPSHOT_WITH_RECORDS: &str = include_str!("fixtures/snapshot_with_records.hex");

/// The field of a device record that holds the epoch and the node of its last session.
const LAST_END: &str = "6a070880601001200c";
/// A group policy. The command and the record have the same fields.
const GROUP_POLICY: &str = "0a0764656661756c7412047369676e18882720e0d403";
/// The text of access rules as a field of the command. The record uses a different field number.
const ACCESS_RULES: &str = "2a0578203d2031";
/// `NodeUp` and `AdmitNode` with feature levels, `RaiseLevel`, and the resulting snapshot.
const RAISED_LEVEL: &str = include_str!("fixtures/raised_level.hex");
/// Every kind of device command change, and the records of commands that have been sent.
const DEVICE_COMMANDS: &str = include_str!("fixtures/device_commands.hex");

fn bytes(hex: &str) -> Vec<u8> {
    let hex = hex.trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn log(fixture: &str) -> Vec<Command> {
    let command = |line| command_from_proto(proto::Command::decode(bytes(line).as_slice()).unwrap()).unwrap();
    fixture.lines().map(command).collect()
}

fn apply(state: &mut State, commands: &[Command]) {
    for command in commands {
        let index = LogIndex(state.applied_index().0 + 1);
        state.apply(index, command);
        invariants::check(state).unwrap();
    }
}

fn restored(fixture: &str) -> State {
    let state = State::restore(&mut bytes(fixture).as_slice()).unwrap();
    invariants::check(&state).unwrap();
    state
}

/// Returns the snapshot as releases up to 0.3.0 read it. They skip the last ends of sessions.
fn without_last_ends(state: &State) -> String {
    let mut written = Vec::new();
    state.snapshot().write(&mut written).unwrap();
    let (mut rest, mut read) = (written.as_slice(), Vec::new());
    while !rest.is_empty() {
        let mut record = proto::SnapshotRecord::decode_length_delimited(&mut rest).unwrap();
        if let Some(proto::snapshot_record::Kind::Device(device)) = &mut record.kind {
            device.last_end = None;
        }
        record.encode_length_delimited(&mut read).unwrap();
    }
    hex(&read)
}

#[test]
fn log_predating_records_reproduces_old_snapshot() {
    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    let old = restored(SNAPSHOT_WITHOUT_RECORDS);
    assert_eq!(without_last_ends(&old), without_last_ends(&state));
    assert_eq!(old.view().registration_policy(), RegistrationPolicy::default());
    let device = old.view().device(&DeviceKey::new("", "a")).unwrap();
    assert_eq!((device.profile.capacity, device.enabled, device.session), (3, true, None));
    assert_eq!(device.owner, RecordOwner::Device { away_since: UnixMillis(0) });
}

#[test]
fn record_commands_have_stable_encoding() {
    let entries = LOG_WITH_RECORDS.lines().zip(log(LOG_WITH_RECORDS));
    // The batch has the encoding of level 0, which is only read.
    for (line, command) in entries.filter(|(_, command)| !matches!(command, Command::Batch(_))) {
        assert_eq!(hex(&command_to_proto(&command).encode_to_vec()), line);
    }
    let kinds: Vec<_> = log(LOG_WITH_RECORDS);
    assert!(matches!(&kinds[0], Command::PutDevice(put)
        if put.expect == Expect::NoRecord && put.new_etag == Etag(0x11) && put.labels.is_some()));
    assert!(matches!(&kinds[1], Command::PutDevice(put)
        if put.expect == Expect::Etag(Etag(0x11)) && put.enabled == Some(false) && put.groups.is_none()));
    assert!(matches!(&kinds[2], Command::DeleteDevice(delete) if delete.etag.is_none()));
    assert!(matches!(&kinds[3], Command::SetPolicy(set)
        if set.registration == Some(RegistrationMode::Known) && set.record_ttl.is_none()));
    assert!(matches!(&kinds[4], Command::RemoveExpired(expired)
        if expired.cutoff == UnixMillis(1_000) && expired.devices.len() == 1));
    assert!(matches!(&kinds[5], Command::Sweep(sweep) if sweep.rows[0].1 == Epoch(12_288)));
    assert!(matches!(&kinds[6], Command::NodeDown(down) if down.at == UnixMillis(2_000)));
}

#[test]
fn snapshot_with_records_has_stable_encoding() {
    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    apply(&mut state, &log(LOG_WITH_RECORDS));
    let mut written = Vec::new();
    state.snapshot().write(&mut written).unwrap();
    assert!(hex(&written).contains(LAST_END), "{}", hex(&written));
    assert_eq!(restored(&hex(&written)).digest(), state.digest());
    for state in [state, restored(SNAPSHOT_WITH_RECORDS)] {
        assert_eq!(without_last_ends(&state), SNAPSHOT_WITH_RECORDS.trim());
    }
}

#[test]
fn packed_batch_encoding_is_stable() {
    let profile = |site: &str| Arc::new(Profile::new(["sign", "echo"], [("site", site)], ["echo"], 2));
    let open = |attach_number, site, remote_addr: &str, only_if| {
        ChangeKind::Open(OpenSession {
            instance: InstanceId(u64::MAX),
            attach_number: AttachNumber(attach_number),
            profile: profile(site),
            remote_addr: remote_addr.into(),
            only_if,
        })
    };
    let change =
        |(namespace, device, kind)| SessionChange { device: DeviceKey::new(namespace, device), kind };
    let changes = [
        ("", "a", open(1, "hz1", "10.0.0.1:4000", None)),
        ("other", "ä", open(300, "hz2", "", Some(Epoch(12_288)))),
        ("", "b", open(0, "hz1", "[::1]:1", None)),
        ("", "a", ChangeKind::Update(Epoch(12_288), profile("hz2"))),
        ("", "b", ChangeKind::Close(Epoch(12_290), Default::default())),
    ];
    let batch = Command::Batch(Batch {
        node: NodeId(2),
        incarnation: Incarnation(3),
        number: BatchNumber(4),
        changes: changes.map(change).to_vec(),
        at: UnixMillis(5),
    });
    assert_eq!(hex(&command_to_proto(&batch).encode_to_vec()), PACKED_BATCH.trim());
    assert_eq!(log(PACKED_BATCH), [batch]);
}

#[test]
fn group_policy_encoding_is_stable() {
    let millis = |millis| Some(Duration::from_millis(millis));
    let policy = GroupPolicy::with_timeouts(millis(5_000), millis(60_000));
    let entry = SetGroupPolicy { namespace: "default".into(), group: "sign".into(), policy, expect: None };
    let command = Command::SetGroupPolicy(entry);
    let written = format!("ca0116{GROUP_POLICY}");
    assert_eq!(hex(&command_to_proto(&command).encode_to_vec()), written);
    assert_eq!(log(&written), std::slice::from_ref(&command));

    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    apply(&mut state, &[command]);
    let mut snapshot = Vec::new();
    state.snapshot().write(&mut snapshot).unwrap();
    assert!(hex(&snapshot).contains(&format!("182a16{GROUP_POLICY}")), "{}", hex(&snapshot));
    assert_eq!(restored(&hex(&snapshot)).digest(), state.digest());
}

#[test]
fn access_rules_encoding_is_stable() {
    let set = SetAccessRules { expect: Expect::NoRecord, new_etag: Etag(7), text: "x = 1".into() };
    let command = Command::SetAccessRules(set);
    let written = format!("d201121200210700000000000000{ACCESS_RULES}");
    assert_eq!(hex(&command_to_proto(&command).encode_to_vec()), written);
    assert_eq!(log(&written), std::slice::from_ref(&command));

    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    apply(&mut state, &[command]);
    let mut snapshot = Vec::new();
    state.snapshot().write(&mut snapshot).unwrap();
    let record = format!("123210090700000000000000{}", ACCESS_RULES.replacen("2a", "12", 1));
    assert!(hex(&snapshot).contains(&record), "{}", hex(&snapshot));
    assert_eq!(restored(&hex(&snapshot)).digest(), state.digest());
}

#[test]
fn stored_token_encoding_is_stable() {
    let token = proto::StoredToken { name: "a".into(), etag: 7, revoked: true, ..Default::default() };
    let command = Command::PutToken(PutToken { previous: None, token: Arc::new(token) });
    let record = "0e0a01611107000000000000003001";
    assert_eq!(hex(&command_to_proto(&command).encode_to_vec()), format!("ca021012{record}"));
    assert_eq!(log(&format!("ca021012{record}")), std::slice::from_ref(&command));

    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    apply(&mut state, &[command]);
    let mut snapshot = Vec::new();
    state.snapshot().write(&mut snapshot).unwrap();
    assert!(hex(&snapshot).contains(&format!("107a{record}")), "{}", hex(&snapshot));
    assert_eq!(restored(&hex(&snapshot)).view().stored_tokens(), state.view().stored_tokens());
}

#[test]
fn full_token_table_evicts_only_revoked_tokens_that_override_nothing() {
    let put = |name: &str, revoked, overrides| {
        let token =
            proto::StoredToken { name: name.into(), etag: 7, revoked, overrides, ..Default::default() };
        Command::PutToken(PutToken { previous: None, token: Arc::new(token) })
    };
    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    apply(&mut state, &[put("in-file", true, true), put("unused", true, false)]);
    let names = (2..rollcall_registry::limits::STORED_TOKENS).map(|number| number.to_string());
    apply(&mut state, &names.map(|name| put(&name, false, false)).collect::<Vec<_>>());
    apply(&mut state, &[put("fits", false, false), put("refused", false, false)]);
    let tokens = state.view().stored_tokens();
    let are_stored = ["in-file", "unused", "fits", "refused"].map(|name| tokens.contains_key(name));
    assert_eq!(are_stored, [true, false, true, false]);
}

#[test]
fn reusable_tokens_and_p256_keys_have_stable_encoding() {
    let (token, key) = ("01".repeat(32), "04".repeat(65));
    let device = "0a0764656661756c7412026431";
    let invited = format!("da013e0a20{token}1218{device}1a047369676e20e80730321809");
    let enrolled = format!("e201760a20{token}120d{device}1a41{key}2009");
    for written in [invited, enrolled] {
        let encoded = command_to_proto(&log(&written)[0]);
        assert_eq!(hex(&encoded.encode_to_vec()), written);
    }
}

#[test]
fn enrolment_encoding_is_stable() {
    let (token, key) = ("01".repeat(32), "02".repeat(32));
    let device = "0a0764656661756c7412026431";
    let invitation = format!("0a20{token}1216{device}1a047369676e20e807");
    let invited = format!("da013c{invitation}1809");
    let enrolled = format!("e201550a20{token}120d{device}1a20{key}2009");
    let revoked = format!("ea010f120d{device}");
    let commands = log(&[&*invited, &*enrolled, &*revoked].join("\n"));
    for (written, command) in [invited, enrolled, revoked].iter().zip(&commands) {
        assert_eq!(hex(&command_to_proto(command).encode_to_vec()), *written);
    }

    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    let records =
        [format!("3a3a{invitation}"), format!("425b0a0d{device}1220{key}1a047369676e2220{token}2809")];
    for (command, record) in commands.iter().zip(records) {
        apply(&mut state, std::slice::from_ref(command));
        let mut snapshot = Vec::new();
        state.snapshot().write(&mut snapshot).unwrap();
        assert!(hex(&snapshot).contains(&record), "{}", hex(&snapshot));
        assert_eq!(restored(&hex(&snapshot)).digest(), state.digest());
    }
}

#[test]
fn device_command_encoding_is_stable() {
    let (changes, records) = DEVICE_COMMANDS.trim().split_once('\n').unwrap();
    let commands = log(changes);
    assert_eq!(hex(&command_to_proto(&commands[0]).encode_to_vec()), changes);
    let Command::ChangeDeviceCommands(entry) = &commands[0] else { panic!("{:?}", commands[0]) };
    let command = DeviceCommandId(24_576);
    assert_eq!((entry.at, entry.changes.len()), (UnixMillis(9), 10));
    assert_eq!(
        entry.changes[7..9],
        [DeviceCommandChange::Cancel(command), DeviceCommandChange::Expire(command)]
    );

    let snapshot = format!("{}{records}", SNAPSHOT_WITH_RECORDS.trim());
    let state = restored(&snapshot);
    let mut written = Vec::new();
    state.snapshot().write(&mut written).unwrap();
    assert_eq!(hex(&written), snapshot);
    let running = state.view().device_command(command).unwrap();
    assert_eq!((running.state, running.attempts), (DeviceCommandState::Running, 2));
    assert_eq!(running.last_attempt.as_ref().unwrap().started_at, UnixMillis(11));
    assert_eq!((&*running.request.key, &*running.request.payload), ("k", &b"hi"[..]));
}

#[test]
fn node_zone_encoding_is_stable() {
    let set = SetZone { node: NodeId(2), incarnation: Incarnation(3), zone: "a".into() };
    let written = "920207080210031a0161";
    assert_eq!(hex(&command_to_proto(&set.clone().into()).encode_to_vec()), written);
    assert_eq!(log(written), [Command::SetZone(set)]);

    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS));
    let node = state.view().nodes().remove(0);
    let set = SetZone { node: node.id, incarnation: node.incarnation, zone: "a".into() };
    apply(&mut state, &[set.into()]);
    let mut snapshot = Vec::new();
    state.snapshot().write(&mut snapshot).unwrap();
    assert!(hex(&snapshot).contains("8a010161"), "{}", hex(&snapshot));
    let restored = restored(&hex(&snapshot));
    assert_eq!(restored.digest(), state.digest());
    assert_eq!(restored.view().zone_of(node.id), "a");
}

#[test]
fn raised_feature_level_encoding_is_stable() {
    let (raising, snapshot) = RAISED_LEVEL.trim().rsplit_once('\n').unwrap();
    let commands = log(raising);
    for (line, command) in raising.lines().zip(&commands) {
        assert_eq!(hex(&command_to_proto(command).encode_to_vec()), line);
    }
    let (first, raised) = (FeatureLevel(0), FeatureLevel(1));
    assert!(matches!(&commands[0], Command::NodeUp(up) if up.feature_level == raised));
    assert!(matches!(&commands[1], Command::AdmitNode(admit) if admit.feature_level == raised));
    assert!(matches!(&commands[2], Command::RaiseLevel(raise) if raise.level == raised));
    let mut state = State::new();
    apply(&mut state, &log(LOG_WITHOUT_RECORDS)[..1]);
    assert_eq!(state.view().feature_level(), first);
    apply(&mut state, &commands);
    assert_eq!(state.view().feature_level(), raised);
    let mut written = Vec::new();
    state.snapshot().write(&mut written).unwrap();
    assert_eq!(hex(&written), snapshot);
    assert_eq!(restored(snapshot).digest(), state.digest());
}

#[test]
fn snapshot_with_unknown_feature_level_is_rejected() {
    let cluster = proto::ClusterRecord {
        cluster_id: vec![1; 16].into(),
        token_key: vec![1; 32].into(),
        feature_level: FeatureLevel::NEWEST.0 + 1,
        ..Default::default()
    };
    let record = proto::SnapshotRecord { kind: Some(proto::snapshot_record::Kind::Cluster(cluster)) };
    let refused = State::restore(&mut record.encode_length_delimited_to_vec().as_slice()).unwrap_err();
    assert!(
        std::error::Error::source(&refused).unwrap().to_string().contains("upgrade this node"),
        "{refused}"
    );
}
