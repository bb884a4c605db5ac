//! `ExplainRoute` for a device: traces the path of a call from this node, up to the first step that
//! fails.

use rollcall_proto::api::{ExplainRouteResponse, RouteStep};
use rollcall_registry::{
    Registrar, Registry,
    model::ids::{DeviceKey, NodeId},
    view::SessionView,
};
use rollcall_router::LinkView;

use crate::api::{
    error::{Refusal, status::kind},
    grpc::{consistency::cluster_id, convert},
};

/// Checks that a request addressed to the node `from` has reached that node. An empty name matches
/// any node.
///
/// # Errors
/// Fails if `from` names another node. If that node exists, the error includes its API address.
pub(crate) fn asked_here(cluster: &Registry, from: &str) -> Result<(), Refusal> {
    if from.is_empty() || from == cluster.status().name {
        return Ok(());
    }
    let Some(node) = cluster.view().node_by_name(from) else {
        return Err(
            Refusal::new(kind::NO_SUCH_OTHER_NODE, format!("no node is named {from}")).with("node", from)
        );
    };
    let message = format!("only node {from} can serve this request: send it to {}", node.addresses.api);
    Err(Refusal::new(kind::OTHER_NODE, message)
        .with("node", from)
        .with("api_addr", node.addresses.api.clone()))
}

/// Explains the route from this node to a device, up to the first step that fails.
pub(crate) fn explain(
    cluster: &Registry,
    key: &DeviceKey,
    link: impl Fn(NodeId) -> Option<LinkView>,
) -> ExplainRouteResponse {
    let view = cluster.view();
    let mut explained = ExplainRouteResponse {
        from: cluster.status().name,
        index: view.applied_index().0,
        cluster_id: cluster_id(cluster),
        ..ExplainRouteResponse::default()
    };
    let Some(device) = view.device(key) else {
        explained.steps.push(step("registry", false, format!("device {key} is not in the registry")));
        return explained;
    };
    explained.device = Some(convert::device(&device, view));
    if !device.enabled {
        explained.steps.push(step("registry", false, "an administrator disabled the device"));
        return explained;
    }
    explained.steps.push(step("registry", true, "known and enabled"));
    let Some(held) = device.session else {
        explained.steps.push(step("session", false, "not connected to any node that is up"));
        return explained;
    };
    explained.steps.push(step("session", true, session_found(&held)));
    let holder = convert::node_name(held.node, view);
    let held_here = held.node == cluster.node();
    explained.steps.push(holder_step(cluster, &held, &holder, held_here));
    if !held_here {
        let seen = link(held.node);
        explained.round_trip =
            seen.as_ref().and_then(|seen| seen.round_trip).and_then(|time| time.try_into().ok());
        explained.steps.push(link_step(seen.as_ref(), &holder));
    }
    explained.reachable = explained.steps.iter().all(|step| step.ok);
    if explained.reachable {
        let how = if held_here { "directly to the device's stream" } else { "in one hop" };
        explained.steps.push(step("delivery", true, how));
    }
    explained
}

fn session_found(held: &SessionView) -> String {
    format!("epoch {} of instance {:016x}", held.epoch, held.instance.0)
}

fn holder_step(cluster: &Registry, held: &SessionView, holder: &str, held_here: bool) -> RouteStep {
    if held_here && !cluster.lease_held() {
        return step(
            "holder",
            true,
            format!("{holder}, this node, without its lease: `isolation` determines which calls it accepts"),
        );
    }
    if held_here {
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

pub(crate) fn link_step(link: Option<&LinkView>, holder: &str) -> RouteStep {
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

pub(crate) fn step(name: &str, ok: bool, detail: impl Into<String>) -> RouteStep {
    RouteStep { name: name.to_owned(), ok, detail: detail.into() }
}
