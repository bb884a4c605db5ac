//! Valid inputs, used as seeds for mutation.

use bytes::Bytes;
use prost::{Message, decode_length_delimiter};
use rollcall_proto::{
    api, device, peer,
    storage::{self, entry::Payload},
};

use crate::{
    contracts::Contracts,
    readers::{from_hex, records},
};

/// Log fixtures with one command per line.
const LOGS: [&str; 3] = [
    include_str!("../../../registry/tests/fixtures/log_with_records.hex"),
    include_str!("../../../registry/tests/fixtures/log_without_records.hex"),
    include_str!("../../../registry/tests/fixtures/packed_batch.hex"),
];
const SNAPSHOTS: [&str; 2] = [
    include_str!("../../../registry/tests/fixtures/snapshot_with_records.hex"),
    include_str!("../../../registry/tests/fixtures/snapshot_without_records.hex"),
];

/// Returns the commands in the log fixtures.
fn logged_commands() -> Vec<Vec<u8>> {
    LOGS.iter().flat_map(|log| log.lines()).map(from_hex).collect()
}

/// Returns the logged commands, plus one command of each kind that the fixtures lack.
pub(crate) fn commands() -> anyhow::Result<Vec<Vec<u8>>> {
    let mut commands = logged_commands();
    // A command sets a single field, whose key is in the first one or two bytes.
    let kind = |bytes: &[u8]| decode_length_delimiter(bytes).ok();
    let known: Vec<_> = commands.iter().map(|command| kind(command)).collect();
    let others = Contracts::read()?.filled(".rollcall.storage.v1.Command")?;
    commands.extend(others.into_iter().filter(|command| !known.contains(&kind(command))));
    Ok(commands)
}

fn log_id() -> storage::LogId {
    storage::LogId { term: 3, leader: 1, index: 4 }
}

/// Returns a joint membership with a single member. With more members, the encoding order would
/// vary between runs.
fn membership() -> storage::Membership {
    let voters = || storage::VoterSet { ids: vec![1] };
    let member = storage::Member { name: "n1".into(), ..Default::default() };
    storage::Membership { configs: vec![voters(), voters()], members: [(1, member)].into() }
}

/// Returns Raft entries: commands, a membership change, and a leader's blank entry.
pub(crate) fn log_entries() -> Vec<Vec<u8>> {
    let commands = logged_commands().into_iter().filter_map(|bytes| storage::Command::decode(&*bytes).ok());
    let payloads = commands.map(|command| Some(Payload::Command(command)));
    let payloads = payloads.chain([Some(Payload::Membership(membership())), None]);
    payloads.map(|payload| storage::Entry { log_id: Some(log_id()), payload }.encode_to_vec()).collect()
}

/// Returns chunks with two entries and part of a third. See
/// `registry/src/storage/sled_log/chunk.rs` for the format.
pub(crate) fn log_chunks() -> Vec<Vec<u8>> {
    let head = |length: u32| [&3_u64.to_le_bytes()[..], &1_u64.to_le_bytes(), &length.to_le_bytes()].concat();
    let packed = [&[1, 0, 2][..], &head(3), b"one", &head(0)].concat();
    let part = [&[1, 1][..], &2_u16.to_le_bytes(), &head(9_000), b"a part"].concat();
    vec![packed, part]
}

pub(crate) fn snapshot_headers() -> Vec<Vec<u8>> {
    let header = storage::SnapshotHeader {
        format: 1,
        last_log_id: Some(log_id()),
        membership_log_id: Some(log_id()),
        membership: Some(membership()),
        records: 7,
    };
    vec![header.encode_length_delimited_to_vec()]
}

pub(crate) fn manifests() -> Vec<Vec<u8>> {
    let manifest = storage::BackupManifest {
        format: 1,
        cluster_id: Bytes::from_static(&[1; 16]),
        last_log_id: Some(log_id()),
        membership: Some(membership()),
        version: "0.1.0".into(),
        saved_by: "n1".into(),
        body_bytes: 100,
        body_sha256: Bytes::from_static(&[2; 32]),
        ..Default::default()
    };
    let identity = storage::NodeIdentity {
        format: 1,
        name: "n1".into(),
        storage_id: Bytes::from_static(&[3; 16]),
        boot_counter: 2,
        founding: Some(founding()),
        ..Default::default()
    };
    vec![manifest.encode_to_vec(), identity.encode_to_vec()]
}

/// Returns the cluster founding proposal that a node consents to.
fn founding() -> storage::Founding {
    let member = storage::FoundingMember {
        node_id: 1,
        name: "n1".into(),
        storage_id: Bytes::from_static(&[3; 16]),
        ..Default::default()
    };
    storage::Founding {
        cluster_id: Bytes::from_static(&[1; 16]),
        candidate: "n1".into(),
        members: vec![member],
        token_key: Bytes::from_static(&[4; 32]),
        ..Default::default()
    }
}

pub(crate) fn snapshots() -> Vec<Vec<u8>> {
    SNAPSHOTS.iter().map(|snapshot| from_hex(snapshot)).chain([records::snapshot()]).collect()
}

fn profile() -> device::Profile {
    device::Profile {
        groups: vec!["strangers".into()],
        actions: vec!["echo".into()],
        labels: [("site".into(), "north".into())].into(),
        capacity: 3,
        ..Default::default()
    }
}

/// Returns a device's first frame, and frames that may follow it on slot 1.
pub(crate) fn device_frames() -> Vec<Vec<u8>> {
    use device::attach_request::Frame;
    let hello = device::Hello {
        protocol_min: 1,
        protocol_max: 1,
        agent: "stranger".into(),
        credit: true,
        window_bytes: 70_000,
        heartbeat_interval: Some(prost_types::Duration { seconds: 60, nanos: 0 }),
        streams: true,
        ..Default::default()
    };
    let attach = device::Attach {
        device_id: "stranger".into(),
        instance: 7,
        attach_number: 1,
        profile: Some(profile()),
        newest_epoch: 3,
        resume_token: Bytes::from_static(&[5; 32]),
        running: vec![Bytes::from_static(&[1; 24])],
        lists_all: true,
        ..Default::default()
    };
    let result = device::Result {
        tag: 1,
        token: Bytes::from_static(&[1; 24]),
        epoch: 3,
        payload: Bytes::from_static(b"payload"),
        payload_bytes: 90,
        ..Default::default()
    };
    let chunk = device::Chunk { tag: 1, data: Bytes::from_static(b"more"), last: false };
    let frames = [
        (0, Frame::Hello(hello)),
        (1, Frame::Attach(attach)),
        (1, Frame::Update(device::Update { update_number: 1, profile: Some(profile()) })),
        (1, Frame::Result(Box::new(result))),
        (1, Frame::Chunk(chunk)),
        (1, Frame::Credit(device::Credit { tag: 0, bytes: 100, messages: 1 })),
        (1, Frame::Cancelled(device::Cancelled { tag: 1, executed: true, ..Default::default() })),
        (1, Frame::Refused(device::Refused { tag: 1, reason: 1, message: "no".into() })),
        (0, Frame::Pong(device::Pong { number: 1 })),
        (1, Frame::Detach(device::Detach { reason: "goodbye".into() })),
    ];
    frames
        .into_iter()
        .map(|(slot, frame)| device::AttachRequest { slot, frame: Some(frame) }.encode_to_vec())
        .collect()
}

/// Returns Raft messages between leaders and followers.
fn raft_messages() -> Vec<Vec<u8>> {
    let vote = Some(storage::Vote { term: 3, node: 1, ..Default::default() });
    let entries = log_entries().into_iter().take(3).map(Bytes::from).collect();
    let (prev_log_id, leader_commit) = (Some(log_id()), Some(log_id()));
    let snapshot = snapshots().swap_remove(0).into();
    vec![
        peer::AppendRequest { vote, prev_log_id, leader_commit, entries }.encode_to_vec(),
        peer::VoteRequest {
            vote,
            last_log_id: Some(log_id()),
            leadership_transfer: true,
            transferring_leader: None,
        }
        .encode_to_vec(),
        peer::InstallSnapshotRequest { part: Some(peer::install_snapshot_request::Part::Data(snapshot)) }
            .encode_to_vec(),
        peer::ProposeRequest { command: None, encoded: logged_commands().swap_remove(0).into() }
            .encode_to_vec(),
        peer::ConsentRequest { founding: Some(founding()) }.encode_to_vec(),
    ]
}

/// Returns link packets and Raft messages.
pub(crate) fn peer_frames() -> Vec<Vec<u8>> {
    [link_packets(), raft_messages()].concat()
}

/// Returns packets that a node sends when it forwards a call to the node that holds the device.
pub(crate) fn link_packets() -> Vec<Vec<u8>> {
    use peer::call_frame::Kind;
    let call = peer::ForwardCall {
        token: Some(peer::CallToken { origin: 2, incarnation: 3, call: 4 }),
        namespace: "default".into(),
        group: "bystanders".into(),
        action: "echo".into(),
        device_id: "bystander".into(),
        epoch: 4_097,
        route_index: 1,
        remaining: Some(prost_types::Duration { seconds: 1, nanos: 0 }),
        payload: Bytes::from_static(b"payload"),
        payload_bytes: 100,
        idempotent: true,
        request_id: "foreign".into(),
        ..Default::default()
    };
    let chunk = peer::LinkChunk { data: Bytes::from_static(b"more"), last: true };
    let kinds = [
        Kind::Call(Box::new(call)),
        Kind::Chunk(chunk),
        Kind::Cancel(peer::CancelForward { deadline: true, answered: false }),
        Kind::Beat(peer::LinkBeat { number: 1, ..Default::default() }),
        Kind::CreditBytes(1_000),
    ];
    kinds
        .into_iter()
        .map(|kind| {
            let frame = peer::CallFrame { call_id: 1, kind: Some(kind) };
            peer::LinkRequest { frames: vec![frame], made_at_ms: 1 }.encode_to_vec()
        })
        .collect()
}

/// Returns requests of the caller API.
pub(crate) fn api_requests() -> Vec<Vec<u8>> {
    let invoke = api::InvokeRequest {
        group: "strangers".into(),
        action: "echo".into(),
        device_id: "stranger".into(),
        payload: Bytes::from_static(b"payload"),
        timeout: Some(prost_types::Duration { seconds: 0, nanos: 50_000_000 }),
        labels: [("site".into(), "north".into())].into(),
        request_id: "foreign".into(),
        idempotent: true,
        ..Default::default()
    };
    let get = api::GetDeviceRequest { device_id: "bystander".into(), ..Default::default() };
    vec![invoke.encode_to_vec(), get.encode_to_vec()]
}

pub(crate) fn configurations() -> Vec<Vec<u8>> {
    const PLAIN: &str = r#"
name = "n1"
data_dir = "/var/lib/rollcall"
join = ["n1:7402", "n2:7402", "[::1]:7402"]
bootstrap_expect = 3
api_addr = "127.0.0.1:7400"
heartbeat_interval = "5s"
max_payload = "4MiB"
isolation = "serve_all"
max_feature_level = 10
insecure = true
"#;
    const SECURED: &str = r#"
name = "n2"
log_level = "info,rollcall_registry=debug"
tls_cert = "tls.pem"
tls_key = "tls.key"
peer_cert = "peer.pem"
peer_key = "peer.key"
peer_ca = "ca.pem"
access = "access.toml"
api_trusted_proxies = "10.0.0.0/8,fd00::/8"
max_connection_age = "30m"
connect_rate = 200
"#;
    [PLAIN, SECURED].map(|text| text.as_bytes().to_vec()).into()
}

/// Returns access rule files. The second one includes the key set of its issuer.
pub(crate) fn access_rules() -> Vec<Vec<u8>> {
    const ROLES: &str = r#"
[[roles]]
name = "operators"
members = ["anyone", "token:harness", "cert:n*", "role:issuer/ops"]
allow = [{ may = ["invoke", "read", "watch", "administer", "attach"], namespaces = ["*"], groups = ["a*"], devices = ["*"] }]

[[tokens]]
name = "harness"
sha256 = "9f86d081884c7d659a2feaa0c55ad015a3bf4f1b2b0b822cd15d6c15b0f00a08"
"#;
    const ISSUERS: &str = r#"
[[issuers]]
name = "issuer"
issuer = "https://issuer.example"
audience = "rollcall"
keys = "keys.json"
"#;
    const KEYS: &str = r#"{"keys": [
{"kty": "OKP", "crv": "Ed25519", "kid": "1", "x": "11qYAYKxCrfVS_7TyWQHOg7hcvPapiMlrwIaaPcHURo"},
{"kty": "EC", "crv": "P-256", "kid": "2", "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU", "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0"}
]}"#;
    vec![ROLES.as_bytes().to_vec(), [ISSUERS.as_bytes(), b"\0", KEYS.as_bytes()].concat()]
}

/// Returns PROXY protocol headers: IPv4, IPv6, one with TLV fields, and a `LOCAL` header.
pub(crate) fn proxy_headers() -> Vec<Vec<u8>> {
    let header = |command, family, rest: &[u8]| {
        let length = (rest.len() as u16).to_be_bytes();
        [b"\r\n\r\n\0\r\nQUIT\n", &[command, family][..], &length, rest].concat()
    };
    let four = [203, 0, 113, 7, 10, 0, 0, 1, 0x30, 0x39, 0x1c, 0xe9];
    let six = [&[0x20, 1, 0xd, 0xb8][..], &[0; 11], &[9], &[0; 16], &[0, 80, 1, 187]].concat();
    // The TLV fields `AUTHORITY`, `CRC32C` (which the node does not verify) and `SSL`.
    let fields = b"\x02\0\x02n1\x03\0\x04abcd\x20\0\x0d\x01\0\0\0\0\x21\0\x05TLSv1";
    vec![
        header(0x21, 0x11, &four),
        header(0x21, 0x21, &six),
        header(0x21, 0x11, &[&four[..], fields].concat()),
        header(0x20, 0, &[]),
    ]
}
