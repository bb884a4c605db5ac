//! Describes the parts of a route in words, for `route_explanation`.

use rollcall_proto::api::RouteStep;
use rollcall_registry::{
    Registrar, Registry,
    model::ids::NodeId,
    view::{DeviceView, SessionView},
};
use rollcall_router::{Call, Failure, LinkView, Start};

use crate::api::grpc::convert;

/// Describes the placement algorithm of `rollcall_router`, and must be kept in sync with it.
const CHOICE: &str = "to the least loaded device with free capacity: on this node up to its share \
    of the group's calls, otherwise on the less loaded of two nodes";

fn session_found(held: &SessionView) -> String {
    format!("epoch {} of instance {:016x}", held.epoch, held.instance.0)
}

pub(super) fn holder_step(
    cluster: &Registry,
    held: &SessionView,
    holder: &str,
    held_locally: bool,
) -> RouteStep {
    if held_locally && !cluster.lease_held() {
        return step(
            "holder",
            true,
            format!("{holder}, this node, without its lease: `isolation` determines which calls it accepts"),
        );
    }
    if held_locally {
        return step("holder", true, format!("{holder}, this node"));
    }
    match cluster.view().node(held.node) {
        Some(node) if node.up && node.incarnation == held.incarnation => {
            step("holder", true, format!("{holder} at {}, up", node.addresses.peer))
        }
        Some(_) => step("holder", false, format!("{holder} is down or has restarted")),
        None => step("holder", false, format!("{holder} is not a member")),
    }
}

pub(super) fn link_step(link: Option<&LinkView>, holder: &str) -> RouteStep {
    match link {
        Some(LinkView { up: true, round_trip: Some(time), .. }) => {
            step("link", true, format!("up, {:.3} ms round trip", time.as_secs_f64() * 1_000.0))
        }
        Some(LinkView { up: true, round_trip: None, .. }) => step("link", true, "up"),
        Some(LinkView { up: false, .. }) => {
            step("link", false, format!("{holder} is not responding on its link"))
        }
        None => step("link", false, format!("there is no link to {holder}")),
    }
}

pub(super) fn step(name: &str, ok: bool, detail: impl Into<String>) -> RouteStep {
    RouteStep { name: name.to_owned(), ok, detail: detail.into() }
}

/// Describes a check that passes with `detail` or fails.
pub(super) fn check(name: &str, result: &Result<(), Failure>, detail: impl Into<String>) -> RouteStep {
    match result {
        Ok(()) => step(name, true, detail),
        Err(failure) => failed(name, failure),
    }
}

pub(super) fn failed(name: &str, failure: &Failure) -> RouteStep {
    step(name, false, format!("{}: {}", failure.reason, failure.message))
}

/// Describes the record and the session of the device that `call` names. `refusal` is the reason
/// why the router found no session for the call, if it found none.
pub(super) fn record_steps(
    call: &Call,
    device: Option<&DeviceView>,
    refusal: Option<&Failure>,
) -> Vec<RouteStep> {
    let Some(device) = device else {
        let id = call.device_id.as_deref().unwrap_or_default();
        return vec![step(
            "registry",
            false,
            format!("device {}/{id} is not in the registry", call.namespace),
        )];
    };
    if !device.enabled {
        return vec![step("registry", false, "an administrator disabled the device")];
    }
    let session = match (&device.session, refusal) {
        (None, _) => step("session", false, "not connected to any node that is up"),
        (Some(_), Some(_)) if !call.group.is_empty() && !device.profile.belongs_to(&call.group) => {
            step("session", false, format!("the device does not belong to group {}", call.group))
        }
        (Some(_), Some(failure)) => failed("session", failure),
        (Some(held), None) => step("session", true, session_found(held)),
    };
    vec![step("registry", true, "known and enabled"), session]
}

/// Describes a node that holds `devices` matching devices with a total of `capacity`.
pub(super) fn group_holder_step(
    cluster: &Registry,
    node: NodeId,
    (devices, capacity): (u64, u64),
    link: Option<&LinkView>,
) -> RouteStep {
    let name = convert::node_name(node, cluster.view());
    let zone = cluster.view().zone_of(node);
    let place = if zone.is_empty() { String::new() } else { format!(" in zone {zone}") };
    let (ok, way) = if node == cluster.node() {
        (true, "this node".to_owned())
    } else {
        let link = link_step(link, &name);
        (link.ok, if link.ok { format!("link {}", link.detail) } else { link.detail })
    };
    step("holder", ok, format!("{name}{place}, {way}; devices: {devices}, capacity: {capacity}"))
}

pub(super) fn device_step(device: &str, start: Start) -> RouteStep {
    match start {
        Start::Immediately => step("device", true, format!("{device} is ready")),
        Start::AfterQueueing => {
            step("device", true, format!("{device} is busy, so the call would wait in its queue"))
        }
    }
}

/// Describes how a node in `zone` chooses among the devices of a group.
pub(super) fn choice(zone: &str) -> String {
    if zone.is_empty() {
        return CHOICE.to_owned();
    }
    format!("{CHOICE}; in zone {zone} up to its share, while a node there has free capacity")
}
