//! Lists devices together with their health, which only each device's holder has.
//!
//! Every node evaluates the query for the devices that it holds, and returns its first matches and
//! its counts. The node that received the request covers the remaining devices, and merges the
//! results. The traffic between nodes is therefore one page each, whatever the size of the fleet.

use std::collections::{BTreeMap, HashSet};

use rollcall_proto::{
    api::{Device, DeviceHealthCount, ListDevicesRequest, UnansweredNode},
    peer::{DeviceCondition, SearchDevicesRequest, SearchDevicesResponse},
};
use rollcall_registry::{
    Registrar, Registry, RegistryView,
    clock::wall_clock,
    model::ids::{DeviceKey, NodeId},
    view::{DeviceFilter, DeviceView, NodeView},
};
use rollcall_router::Router;

use super::device_status;
use crate::{
    api::grpc::{OtherNodes, convert},
    device_order::{self, Columns},
    limits::SEARCH_RESULTS,
};

/// The merged results of all nodes.
#[derive(Debug, Default)]
pub(in crate::api::grpc) struct Found {
    pub(in crate::api::grpc) devices: Vec<DeviceCondition>,
    pub(super) health_counts: Vec<DeviceHealthCount>,
    pub(super) unanswered: Vec<UnansweredNode>,
}

/// Searches the whole cluster. `request.clock` is set here.
pub(in crate::api::grpc) async fn search(
    cluster: &Registry,
    router: &Router<Registry>,
    others: &OtherNodes,
    mut request: SearchDevicesRequest,
) -> Found {
    let view = cluster.view();
    request.clock = Some(wall_clock().into());
    let query = request.query.clone().unwrap_or_default();
    let named = request.device_ids.iter().filter_map(|id| view.device(&DeviceKey::new(&query.namespace, id)));
    let holders: HashSet<NodeId> = named.filter_map(|device| Some(device.session?.node)).collect();
    let may_hold_matches = |node: &NodeView| {
        let holds = if request.device_ids.is_empty() {
            view.sessions_of(node.id) > 0
        } else {
            holders.contains(&node.id)
        };
        holds
            && !query.disconnected_only
            && !query.missing_only
            && (query.node.is_empty() || query.node == node.name)
    };
    let responses =
        others
            .scan(may_hold_matches, &request, |mut node, request| async move {
                node.search_devices(request).await
            })
            .await;
    let covered: HashSet<NodeId> = responses.answers.iter().map(|(node, _)| *node).collect();
    let mut results =
        search_local(cluster, router, &request, |holder| holder.is_none_or(|it| !covered.contains(&it)));
    for (_, response) in responses.answers {
        response.devices.into_iter().for_each(|device| results.keep(device));
        response.health_counts.iter().for_each(|count| results.count(count.health, count.devices));
    }
    let SearchDevicesResponse { devices, health_counts } = results.finish();
    Found { devices, health_counts, unanswered: responses.unanswered }
}

/// Searches the devices that this node holds, for another node.
pub(in crate::api::grpc) fn search_held(
    cluster: &Registry,
    router: &Router<Registry>,
    request: &SearchDevicesRequest,
) -> SearchDevicesResponse {
    search_local(cluster, router, request, |holder| holder == Some(cluster.node())).finish()
}

/// Searches the local replica for the devices whose holder satisfies `covers`.
fn search_local(
    cluster: &Registry,
    router: &Router<Registry>,
    request: &SearchDevicesRequest,
    covers: impl Fn(Option<NodeId>) -> bool,
) -> Results {
    let view = cluster.view();
    let query = request.query.clone().unwrap_or_default();
    let clock = request.clock.and_then(|clock| clock.try_into().ok()).unwrap_or_else(wall_clock);
    let mut results = Results {
        first: BTreeMap::new(),
        counts: BTreeMap::new(),
        after: request.after.clone(),
        limit: (request.limit as usize).min(SEARCH_RESULTS),
        descending: query.descending,
    };
    let visit = |device: DeviceView| {
        let holder = device.session.map(|session| session.node);
        if !covers(holder) || (query.missing_only && !view.is_missing(&device)) {
            return;
        }
        let local = device.session.filter(|session| session.node == cluster.node());
        let report = local.and_then(|session| router.session_by_epoch(session.epoch));
        let session = report.map(|report| device_status::session_status(report, "", clock));
        let health = session.as_ref().map_or_else(|| convert::health(&device), device_status::health);
        results.count(health.into(), 1);
        if query.health.is_empty() || query.health.contains(&health.into()) {
            let mut condition = DeviceCondition {
                device_id: device.key.device.to_string(),
                sort_key: String::new(),
                health: health.into(),
                remote_addr: session.as_ref().map(|it| it.remote_addr.clone()).unwrap_or_default(),
                last_seen_time: match &session {
                    Some(session) => session.heard_time,
                    None => convert::last_seen(&device),
                },
            };
            let DeviceCondition { ref device_id, health, last_seen_time, ref remote_addr, .. } = condition;
            let columns = Columns { device_id, health, last_seen_time, remote_addr };
            condition.sort_key =
                device_order::key(query.order(), &columns, || Some(convert::node_name(holder?, view)));
            results.keep(condition);
        }
    };
    match filter(view, &query) {
        Some(filter) if request.device_ids.is_empty() => view.visit_devices(&query.namespace, &filter, visit),
        Some(filter) => {
            let ids = request.device_ids.iter();
            ids.filter_map(|id| view.matching_device(&query.namespace, id, &filter)).for_each(visit);
        }
        None => {}
    }
    results
}

/// Returns the filters of `query` that the registry can evaluate, or `None` if it names a node that
/// does not exist.
pub(super) fn filter<'a>(view: &RegistryView, query: &'a ListDevicesRequest) -> Option<DeviceFilter<'a>> {
    let node = if query.node.is_empty() { None } else { Some(view.node_by_name(&query.node)?.id) };
    Some(DeviceFilter {
        group: Some(query.group.as_str()).filter(|group| !group.is_empty()),
        labels: query.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect(),
        node,
        connected_only: query.connected_only,
        disconnected_only: query.disconnected_only,
        id_contains: &query.id_contains,
    })
}

/// Copies a holder's information into `device`.
pub(super) fn with_condition(device: Device, condition: &DeviceCondition) -> Device {
    let DeviceCondition { health, last_seen_time, .. } = *condition;
    Device { health, last_seen_time, remote_addr: condition.remote_addr.clone(), ..device }
}

/// The first `limit` devices after a sort key, and the number of devices in each state.
struct Results {
    first: BTreeMap<String, DeviceCondition>,
    counts: BTreeMap<i32, u64>,
    after: Option<String>,
    limit: usize,
    descending: bool,
}

impl Results {
    fn count(&mut self, health: i32, devices: u64) {
        *self.counts.entry(health).or_default() += devices;
    }

    fn keep(&mut self, device: DeviceCondition) {
        let precedes = |a: &String, b: &String| if self.descending { a > b } else { a < b };
        if self.after.as_ref().is_some_and(|after| !precedes(after, &device.sort_key)) {
            return;
        }
        self.first.insert(device.sort_key.clone(), device);
        if self.first.len() > self.limit {
            drop(if self.descending { self.first.pop_first() } else { self.first.pop_last() });
        }
    }

    fn finish(self) -> SearchDevicesResponse {
        let mut devices: Vec<_> = self.first.into_values().collect();
        if self.descending {
            devices.reverse();
        }
        let health_counts =
            self.counts.into_iter().map(|(health, devices)| DeviceHealthCount { health, devices });
        SearchDevicesResponse { devices, health_counts: health_counts.collect() }
    }
}
