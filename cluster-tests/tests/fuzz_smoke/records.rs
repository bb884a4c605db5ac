//! Builds a registry state that contains every kind of record.

use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use rollcall_proto::storage::{self, DeviceName, command::Kind, set_access_rules::Expect};
use rollcall_registry::{
    codec::{command_from_proto, command_to_proto},
    commands::SetGroupPolicy,
    model::{ids::LogIndex, policy::GroupPolicy, state::State},
};

use super::from_hex;

/// A snapshot with nodes, profiles, devices and sessions.
const SNAPSHOT: &str = include_str!("../../../registry/tests/fixtures/snapshot_with_records.hex");

/// The example Ed25519 key of RFC 8037. Its private key is published, so anyone can sign with it.
const PUBLIC_KEY: &str = "d75a980182b10ab7d54bfed3c964073a0ee172f3daa62325af021a68f707511a";

fn token(number: u8) -> Bytes {
    vec![number; 32].into()
}

fn phone(device_id: &str) -> Option<DeviceName> {
    Some(DeviceName { namespace: "default".into(), device_id: device_id.into() })
}

fn invite(number: u8, device_id: &str, max_uses: u32) -> Kind {
    let invitation = storage::Invitation {
        namespace: "default".into(),
        device_id: device_id.into(),
        groups: vec!["phones".into(), "site-*".into()],
        until_unix_ms: 10_000,
        since_unix_ms: 1_000,
        max_uses,
    };
    Kind::InviteDevice(storage::InviteDevice {
        token_sha256: token(number),
        invitation: Some(invitation),
        at_unix_ms: 1_000,
    })
}

fn enrol(number: u8, device_id: &str) -> Kind {
    Kind::EnrolDevice(storage::EnrolDevice {
        token_sha256: token(number),
        device: phone(device_id),
        public_key: from_hex(PUBLIC_KEY).into(),
        at_unix_ms: 2_000,
    })
}

fn group_policy() -> Option<Kind> {
    let seconds = |seconds| Some(Duration::from_secs(seconds));
    let policy = GroupPolicy::with_timeouts(seconds(5), seconds(60));
    let set = SetGroupPolicy { namespace: "default".into(), group: "sign".into(), policy, expect: None };
    command_to_proto(&set.into()).kind
}

fn device_commands() -> Kind {
    let request = storage::DeviceCommandRequest {
        namespace: "default".into(),
        group: "phones".into(),
        key: "update-1".into(),
        payload: Bytes::from_static(b"now"),
        max_attempts: 1,
        expire_time_unix_ms: 10_000,
        ..Default::default()
    };
    let rollout = storage::device_command_change::Kind::CreateRollout(request.clone());
    let store = storage::StoreDeviceCommands {
        request: Some(storage::store_device_commands::Request::NewRequest(request)),
        device_ids: vec!["phone-1".into(), "phone-2".into()],
    };
    let store = storage::device_command_change::Kind::Store(store);
    Kind::ChangeDeviceCommands(storage::ChangeDeviceCommands {
        at_unix_ms: 1_000,
        changes: [store, rollout].map(|kind| storage::DeviceCommandChange { kind: Some(kind) }).into(),
    })
}

/// Returns the commands that add the remaining kinds of record.
fn commands() -> Vec<Kind> {
    let others = [
        Kind::SetAccessRules(storage::SetAccessRules {
            expect: Some(Expect::None(storage::NoRecord {})),
            new_etag: 7,
            text: "[[roles]]\n".into(),
        }),
        Kind::PutToken(storage::PutToken {
            previous_etag: 0,
            token: Some(storage::StoredToken { name: "shop".into(), etag: 8, ..Default::default() }),
        }),
        invite(1, "phone-1", 0),
        enrol(1, "phone-1"),
        invite(2, "phone-*", 50),
        enrol(2, "phone-2"),
        Kind::RevokeEnrolment(storage::RevokeEnrolment {
            what: phone("phone-2").map(storage::revoke_enrolment::What::Device),
        }),
        device_commands(),
    ];
    group_policy().into_iter().chain(others).collect()
}

/// Returns a snapshot with every kind of record. The result is empty if the fixture is unreadable,
/// which the fixture's own tests report.
pub(crate) fn snapshot() -> Vec<u8> {
    let mut written = Vec::new();
    let Ok(mut state) = State::restore(&mut from_hex(SNAPSHOT).as_slice()) else { return written };
    for kind in commands() {
        let next = LogIndex(state.applied_index().0 + 1);
        if let Ok(command) = command_from_proto(storage::Command { kind: Some(kind) }) {
            state.apply(next, &command);
        }
    }
    let _ = state.snapshot().write(&mut written);
    let spent_key = storage::SpentKeyRecord {
        digest: vec![7; 16].into(),
        namespace: "default".into(),
        state: storage::DeviceCommandState::Succeeded.into(),
        ..Default::default()
    };
    let kind = Some(storage::snapshot_record::Kind::SpentKey(spent_key));
    written.extend(storage::SnapshotRecord { kind }.encode_length_delimited_to_vec());
    written
}
