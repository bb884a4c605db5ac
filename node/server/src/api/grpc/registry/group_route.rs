//! `ExplainRoute` for a group: lists the nodes whose devices could take a call, and describes how
//! one is chosen.

use rollcall_proto::api::{ExplainRouteRequest, ExplainRouteResponse, RouteStep};
use rollcall_registry::{
    Registrar, Registry,
    model::ids::NodeId,
    view::{GroupHolder, GroupMatch},
};
use rollcall_router::LinkView;

use super::route_explanation::{link_step, step};
use crate::api::grpc::{consistency::cluster_id, convert};

/// Describes the placement algorithm of `rollcall_router`, and must be kept in sync with it.
const CHOICE: &str = "to the least loaded device with free capacity: on this node up to its share \
    of the group's calls, otherwise on the less loaded of two nodes";

/// Explains the routes from this node to the matching devices of a group.
pub(super) fn explain(
    cluster: &Registry,
    request: &ExplainRouteRequest,
    link: impl Fn(NodeId) -> Option<LinkView>,
) -> ExplainRouteResponse {
    let view = cluster.view();
    let labels: Vec<_> = request.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
    let mut holders = Vec::new();
    let found =
        view.group_holders(&request.namespace, &request.group, &request.action, &labels, &mut holders);
    let mut steps = vec![match found {
        GroupMatch::NoDevice => step("registry", false, "no connected device of the group has these labels"),
        GroupMatch::ActionUnknown => {
            step("registry", false, "devices are connected, but none of them offers the action")
        }
        GroupMatch::Found => {
            let devices: u64 = holders.iter().map(|holder| u64::from(holder.devices)).sum();
            step("registry", true, format!("connected devices that match: {devices}"))
        }
    }];
    steps.extend(holders.iter().map(|holder| holder_step(cluster, holder, &link)));
    let reachable = steps.iter().skip(1).any(|step| step.ok);
    if reachable {
        steps.push(step("delivery", true, choice(&view.zone_of(cluster.node()))));
    }
    ExplainRouteResponse {
        reachable,
        steps,
        from: cluster.status().name,
        index: view.applied_index().0,
        cluster_id: cluster_id(cluster),
        ..ExplainRouteResponse::default()
    }
}

fn choice(zone: &str) -> String {
    if zone.is_empty() {
        return CHOICE.to_owned();
    }
    format!("{CHOICE}; in zone {zone} up to its share, while a node there has free capacity")
}

fn holder_step(
    cluster: &Registry,
    holder: &GroupHolder,
    link: impl Fn(NodeId) -> Option<LinkView>,
) -> RouteStep {
    let (name, zone) = (convert::node_name(holder.node, cluster.view()), cluster.view().zone_of(holder.node));
    let place = if zone.is_empty() { String::new() } else { format!(" in zone {zone}") };
    let GroupHolder { devices, capacity, .. } = holder;
    let (ok, way) = if holder.node == cluster.node() {
        (true, "this node".to_owned())
    } else {
        let link = link_step(link(holder.node).as_ref(), &name);
        (link.ok, format!("link {}", link.detail))
    };
    step("holder", ok, format!("{name}{place}, {way}; devices: {devices}, capacity: {capacity}"))
}
