//! Converts devices and sessions to their protobuf messages.

use std::collections::HashMap;
use std::time::Duration;

use rollcall_proto::api;
use rollcall_registry::{
    RegistryView,
    model::{
        event::SessionRef,
        ids::{NodeId, UnixMillis},
        policy::{RegistrationMode, RegistrationPolicy},
        profile::Profile,
        record::{Assignment, RecordOwner},
        session_end::{EndReason, Ending, LastEnd},
    },
    view::{DeviceView, SessionView},
};

pub(super) use crate::messages::etag;

/// Converts a device, including its record and session.
pub(super) fn device(known: &DeviceView, view: &RegistryView) -> api::Device {
    let bare = bare(&known.key, &known.profile, known.enabled);
    let session = known.session.as_ref().map(|held| session(held, &known.profile, view));
    on_record(
        api::Device { session, health: health(known).into(), missing: view.is_missing(known), ..bare },
        known,
        view,
    )
}

/// Returns a device's health as far as the registry determines it. For a device with a session,
/// only the holder can.
pub(super) fn health(known: &DeviceView) -> api::DeviceHealth {
    match (known.enabled, known.session) {
        (false, _) => api::DeviceHealth::Disabled,
        (true, None) => api::DeviceHealth::Offline,
        (true, Some(_)) => api::DeviceHealth::Unspecified,
    }
}

/// Returns when an offline device last sent data. An end that lacks this time is close enough, except that
/// a cluster may notice a failed node much later.
pub(super) fn last_seen(device: &DeviceView) -> Option<prost_types::Timestamp> {
    match device.offline_after().map(|end| end.ending) {
        Some(Ending { reason: EndReason::NodeLost, last_seen }) => time(last_seen),
        ending => ending.and_then(|ending| time(ending.last_seen)).or_else(|| time(device.away_since?)),
    }
}

fn time(at: UnixMillis) -> Option<prost_types::Timestamp> {
    timestamp(Duration::from_millis(at.0))
}

fn session_end(end: LastEnd, view: &RegistryView) -> api::SessionEnd {
    api::SessionEnd {
        time: time(end.at),
        reason: end.ending.reason.to_proto().into(),
        message: end.ending.reason.describe().to_owned(),
        node: if end.node == NodeId(0) { String::new() } else { node_name(end.node, view) },
        epoch: end.epoch.0,
        remote_addr: String::new(),
        last_seen_time: time(end.ending.last_seen),
    }
}

/// Fills in the fields of `device` that come from its record.
pub(super) fn on_record(device: api::Device, known: &DeviceView, view: &RegistryView) -> api::Device {
    let owner = &known.owner;
    let (assigned, away_since) = match owner {
        RecordOwner::Device { away_since } => (None, *away_since),
        RecordOwner::Administrator { assigned, .. } => (Some(assigned_by(assigned)), UnixMillis(0)),
    };
    api::Device {
        etag: etag(owner.etag()),
        registered: assigned.is_some(),
        assigned,
        expire_time: expire_time(away_since, view.registration_policy())
            .filter(|_| view.enrolment(&known.key).is_none()),
        disconnect_time: known.away_since.and_then(time),
        disconnect_reason: known.offline_after().map_or(0, |end| end.ending.reason.to_proto().into()),
        last_seen_time: last_seen(known),
        last_disconnect: known.last_end.map(|end| session_end(end, view)),
        ..device
    }
}

fn assigned_by(assigned: &Assignment) -> api::Assigned {
    api::Assigned {
        groups: assigned.groups.iter().map(ToString::to_string).collect(),
        labels: assigned.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
    }
}

fn expire_time(away_since: UnixMillis, policy: RegistrationPolicy) -> Option<prost_types::Timestamp> {
    let expires = policy.registration == RegistrationMode::Open && away_since != UnixMillis(0);
    timestamp(Duration::from_millis(away_since.0).checked_add(policy.record_ttl).filter(|_| expires)?)
}

/// Converts a duration since the Unix epoch to a timestamp. Zero means unknown and yields `None`.
pub(super) fn timestamp(since_1970: Duration) -> Option<prost_types::Timestamp> {
    let nanos = i32::try_from(since_1970.subsec_nanos()).ok()?;
    let seconds = i64::try_from(since_1970.as_secs()).ok().filter(|_| !since_1970.is_zero())?;
    Some(prost_types::Timestamp { seconds, nanos })
}

/// Converts a device without its record or session.
pub(super) fn bare(
    key: &rollcall_registry::model::ids::DeviceKey,
    profile: &Profile,
    enabled: bool,
) -> api::Device {
    api::Device {
        namespace: key.namespace.to_string(),
        device_id: key.device.to_string(),
        groups: profile.groups.iter().map(ToString::to_string).collect(),
        labels: profile.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        enabled,
        agent: profile.agent.to_string(),
        session: None,
        ..api::Device::default()
    }
}

fn session(held: &SessionView, profile: &Profile, view: &RegistryView) -> api::Session {
    session_of(&held.reference(), profile, view)
}

/// Returns the actions of `profile` with their descriptions.
pub(crate) fn actions(profile: &Profile) -> HashMap<String, String> {
    let plain = profile.actions.iter().map(|action| (action.to_string(), String::new()));
    plain
        .chain(profile.descriptions.iter().map(|(action, text)| (action.to_string(), text.to_string())))
        .collect()
}

pub(super) fn session_of(held: &SessionRef, profile: &Profile, view: &RegistryView) -> api::Session {
    api::Session {
        node: node_name(held.node, view),
        node_id: held.node.0,
        epoch: held.epoch.0,
        capacity: profile.capacity,
        actions: profile.actions.iter().map(ToString::to_string).collect(),
        instance: held.instance.0,
        incarnation: held.incarnation.0,
    }
}

/// Returns a node's name, or `node <id>` if the local replica does not contain the node yet.
pub(super) fn node_name(id: NodeId, view: &RegistryView) -> String {
    view.node(id).map_or_else(|| format!("node {id}"), |node| node.name.to_string())
}
