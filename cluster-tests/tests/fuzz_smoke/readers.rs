//! Wraps each decoder of untrusted input in a function that takes bytes.
//!
//! Each function returns true if the input is accepted, and must never panic. The targets of
//! `cluster-tests/fuzz` call the same functions.

#[path = "authenticator.rs"]
pub(crate) mod authenticator;
#[path = "messages.rs"]
pub(crate) mod messages;
#[path = "records.rs"]
pub(crate) mod records;

use std::{path::Path, sync::LazyLock};

use bytes::Bytes;
use futures::executor::block_on;
use prost::Message;
use rollcall_proto::{api, peer, storage};
use rollcall_registry::{
    backup::Manifest,
    codec::command_from_proto,
    membership::founding::founding_from_proto,
    model::{ids::LogIndex, state::State},
    raft::{log::entry_codec::decode_entry, snapshot::reads_header},
    storage::sled_log::reads_chunk,
};
use rollcall_server::{
    access,
    api::{grpc, http},
    config::{Environment, Layers, Settings},
    device_files::{DeviceFile, Origin, Planner},
    mqtt_fuzz, policy_file, sekiro_fuzz,
};
use rollcall_transport::{PeerCertificate, proxy_protocol};
use rustls_pki_types::CertificateDer;

use messages::MessageDecoder;

/// The registry state to which fuzzed commands are applied.
static SNAPSHOT: LazyLock<Vec<u8>> = LazyLock::new(records::snapshot);

/// Decodes one line of a hexadecimal fixture.
pub(crate) fn from_hex(line: &str) -> Vec<u8> {
    let digits = line.trim().as_bytes();
    let digit = |at: usize| char::from(digits[at]).to_digit(16).unwrap_or_default() as u8;
    (0..digits.len() / 2).map(|at| digit(2 * at) << 4 | digit(2 * at + 1)).collect()
}

/// Decodes a Raft log entry, including its framing.
pub(crate) fn log_entry(bytes: &[u8]) -> bool {
    decode_entry(Bytes::copy_from_slice(bytes)).is_ok()
}

/// Decodes a log chunk as stored under one key, without its checksum.
pub(crate) fn log_chunk(bytes: &[u8]) -> bool {
    reads_chunk(bytes)
}

/// Decodes a snapshot header, as read from disk or received from the leader.
pub(crate) fn snapshot_header(bytes: &[u8]) -> bool {
    reads_header(bytes)
}

/// Decodes the command of a Raft entry and applies it to a registry state.
pub(crate) fn command(bytes: &[u8]) -> bool {
    let Ok(command) = storage::Command::decode(bytes) else { return false };
    let Ok(command) = command_from_proto(command) else { return false };
    let Ok(mut state) = State::restore(&mut SNAPSHOT.as_slice()) else { return false };
    let next = LogIndex(state.applied_index().0 + 1);
    let _ = state.apply(next, &command);
    true
}

/// Decodes the body of a snapshot.
pub(crate) fn snapshot(mut bytes: &[u8]) -> bool {
    State::restore(&mut bytes).is_ok()
}

/// Decodes a backup manifest or a node's identity file.
pub(crate) fn manifest(bytes: &[u8]) -> bool {
    let identity = storage::NodeIdentity::decode(bytes);
    let is_identity = identity.is_ok_and(|it| it.founding.is_none_or(|it| founding_from_proto(it).is_some()));
    Manifest::decode(bytes).is_ok() || is_identity
}

/// Decodes a frame of the device protocol.
pub(crate) fn device_frames(bytes: &[u8]) -> bool {
    is_any(messages::DEVICES, bytes)
}

/// Decodes a message between nodes.
pub(crate) fn peer_frames(bytes: &[u8]) -> bool {
    let founding = peer::ConsentRequest::decode(bytes).ok().and_then(|request| request.founding);
    let _ = founding.and_then(founding_from_proto);
    is_any(messages::PEERS, bytes)
}

/// Decodes a request or response of the caller API.
pub(crate) fn api_requests(bytes: &[u8]) -> bool {
    is_any(messages::SERVICES, bytes)
}

/// Runs every decoder, and returns true if any of them accepts `bytes`.
fn is_any(messages: &[MessageDecoder], bytes: &[u8]) -> bool {
    messages.iter().filter(|(_, reads)| reads(bytes)).count() > 0
}

/// Parses a configuration file and derives the settings from it.
pub(crate) fn configuration(bytes: &[u8]) -> bool {
    let Ok(text) = std::str::from_utf8(bytes) else { return false };
    let environment = Environment { hostname: "n1".to_owned(), ..Environment::default() };
    let Ok(layers) = Layers::of_file(Path::new("rollcall.toml"), text, &environment) else { return false };
    Settings::from_layers(&layers).is_ok()
}

/// Parses access rules, optionally followed by a zero byte and the key set of their issuers.
pub(crate) fn access_rules(bytes: &[u8]) -> bool {
    let end = bytes.iter().position(|byte| *byte == 0).unwrap_or(bytes.len());
    access::check(&bytes[..end], bytes.get(end + 1..).unwrap_or_default()).is_ok()
}

/// Parses a key set as fetched from an issuer.
pub(crate) fn key_set(bytes: &[u8]) -> bool {
    const ISSUER: &[u8] =
        b"[[issuers]]\nname = \"a\"\nissuer = \"b\"\naudience = \"c\"\nkeys = \"keys.json\"";
    // An empty key set means that it has not been fetched yet.
    !bytes.is_empty() && access::check(ISSUER, bytes).is_ok()
}

/// Authenticates a token of any kind.
pub(crate) fn authorization(bytes: &[u8]) -> bool {
    authenticator::lets_in(bytes)
}

/// Parses a peer certificate and checks its validity for a name.
pub(crate) fn certificate(bytes: &[u8]) -> bool {
    let Some(read) = PeerCertificate::read(&CertificateDer::from(bytes)) else { return false };
    let _ = ["n1.example", "10.0.0.1"].map(|host| read.covers(host));
    true
}

/// Parses a PROXY protocol header.
pub(crate) fn proxy_header(mut bytes: &[u8]) -> bool {
    block_on(proxy_protocol::origin(&mut bytes)).is_ok()
}

/// Runs the bytes of an MQTT client, from CONNECT on, through a session with calls in flight.
pub(crate) fn mqtt_client(bytes: &[u8]) -> bool {
    mqtt_fuzz::client(bytes)
}

/// Parses a Sekiro caller's request: content type, query and body, separated by line feeds.
pub(crate) fn sekiro_request(bytes: &[u8]) -> bool {
    sekiro_fuzz::request(bytes)
}

/// Parses the packets of a Sekiro device and converts them to the replies that callers receive.
pub(crate) fn sekiro_packets(bytes: &[u8]) -> bool {
    sekiro_fuzz::packets(bytes)
}

/// Parses the messages of a Sekiro web device, one per line.
pub(crate) fn sekiro_page(bytes: &[u8]) -> bool {
    sekiro_fuzz::page(bytes)
}

/// Decodes the body of an `InvokeStream` with the node's hand-written decoders.
pub(crate) fn invoke_stream(bytes: &[u8]) -> bool {
    grpc::fuzz::stream(bytes)
}

/// Parses HTTP/1.1 calls on the fast path, including their queries and metadata.
pub(crate) fn http_call(bytes: &[u8]) -> bool {
    http::fuzz::connection(bytes)
}

/// Returns the record with which [`device_file`] compares its input, and that record's cluster.
pub(crate) fn imported_device() -> (api::Device, Origin) {
    let labels = [("serial", "123456789012"), ("since", "2025-03-04")];
    let labels = labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect();
    let device =
        api::Device { device_id: "007".into(), groups: vec!["a".into()], labels, ..Default::default() };
    (device, Origin::new("cluster", "default"))
}

/// Parses a CSV or JSON file of devices, and plans its import.
pub(crate) fn device_file(bytes: &[u8]) -> bool {
    let request = api::PlanDeviceImportRequest { file: Bytes::copy_from_slice(bytes), ..Default::default() };
    let Ok(file) = DeviceFile::parse(&request, 100) else { return false };
    let (device, origin) = imported_device();
    let existing = [(device.device_id.clone(), device)].into();
    let check_permission = |_: &str, _: &[String]| Ok(());
    Planner { namespace: "default", origin, existing: &existing, check_permission }.plan(file);
    true
}

/// Parses a file of group policies, and checks that they are unchanged by writing and reading them.
pub(crate) fn policy_file(bytes: &[u8]) -> bool {
    let Ok(Ok(mut policies)) = std::str::from_utf8(bytes).map(policy_file::read) else { return false };
    policies.iter_mut().for_each(|policy| policy.etag.clear());
    let written = policy_file::write(&policies);
    assert_eq!(written.and_then(|text| policy_file::read(&text)), Ok(policies));
    true
}
