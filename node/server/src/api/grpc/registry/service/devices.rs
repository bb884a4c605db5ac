//! Reads devices and groups, and disconnects devices.

use rollcall_proto::peer::{DeviceCondition, SearchDevicesRequest};
use std::collections::{BTreeMap, HashMap, HashSet};

use rollcall_proto::api::{
    Consistency, Device, DeviceOrder, DisconnectDeviceRequest, DisconnectDeviceResponse, Group,
    ListDevicesRequest, ListDevicesResponse, ListGroupsRequest, ListGroupsResponse, UnansweredNode,
};
use rollcall_registry::{
    Registrar,
    clock::unix_now,
    commands::DeviceChange,
    model::{
        feature_level::FeatureLevel,
        ids::{DeviceKey, LogIndex},
    },
    view::DeviceView,
};
use tokio::time::Instant;
use tonic::Extensions;

use super::{RegistryApi, device_key};
use crate::{
    access::{Identity, Verb},
    api::{
        error::Refusal,
        grpc::{
            authorization::{self, Scope},
            consistency::{catch_up, cluster_id, fresh},
            convert,
            page::Page,
            registry::{
                device_search::{self, Found},
                search_cache::{Position, Search, query_of},
            },
        },
    },
    calls::{InvalidField, validate},
    limits::{SEARCH_AHEAD_SHARE, SEARCH_RESULTS},
};

impl RegistryApi {
    fn show(&self, known: &DeviceView) -> Device {
        convert::device(known, self.cluster.view())
    }

    /// Adds the information of the device's holder, if it responds.
    pub(super) async fn with_health(&self, device: Device) -> Device {
        let namespace = device.namespace.clone();
        let mut devices = [device];
        self.add_health(&namespace, &mut devices).await;
        let [device] = devices;
        device
    }

    /// Adds the information of the devices' holders. Returns the holders that did not respond.
    async fn add_health(&self, namespace: &str, devices: &mut [Device]) -> Vec<UnansweredNode> {
        let connected = devices.iter().filter(|device| device.session.is_some());
        let device_ids: Vec<_> = connected.map(|device| device.device_id.clone()).collect();
        if device_ids.is_empty() {
            return Vec::new();
        }
        let query = ListDevicesRequest { namespace: namespace.to_owned(), ..ListDevicesRequest::default() };
        let found = self.search(query, device_ids, None, devices.len()).await;
        let conditions: HashMap<_, _> = found.devices.iter().map(|it| (it.device_id.as_str(), it)).collect();
        for device in devices {
            if let Some(condition) = conditions.get(device.device_id.as_str()) {
                *device = device_search::with_condition(std::mem::take(device), condition);
            }
        }
        found.unanswered
    }

    async fn search(
        &self,
        query: ListDevicesRequest,
        device_ids: Vec<String>,
        after: Option<String>,
        limit: usize,
    ) -> Found {
        let query = Some(ListDevicesRequest { min_index: self.cluster.view().applied_index().0, ..query });
        let limit = u32::try_from(limit).unwrap_or(u32::MAX);
        let request = SearchDevicesRequest { query, device_ids, after, limit, clock: None };
        device_search::search(&self.cluster, &self.router, &self.others, request).await
    }

    /// Looks up a device. One that `caller` may not read is reported as not found, to hide its
    /// existence.
    pub(super) fn visible_device(
        &self,
        caller: &Identity,
        from: &Extensions,
        key: &DeviceKey,
    ) -> Result<Device, Refusal> {
        let may = |device: &Device| {
            let mut groups = device.groups.iter();
            let namespace = &device.namespace;
            caller.may(Verb::Read, namespace, None)
                || groups.any(|group| caller.may(Verb::Read, namespace, Some(group)))
        };
        let device = self.cluster.view().device(key);
        let device =
            device.map(|device| Device { actions: convert::actions(&device.profile), ..self.show(&device) });
        if device.as_ref().is_some_and(|device| !may(device)) {
            authorization::refuse(from, caller, &format!("read the device {key}"));
        }
        device.filter(may).ok_or_else(|| Refusal::unknown_device(&key.device))
    }

    pub(super) fn check_filters(&self, query: &ListDevicesRequest) -> Result<(), InvalidField> {
        validate::name("namespace", &query.namespace)?;
        validate::group(self.cluster.view(), &query.namespace, &query.group)?;
        validate::name("node", &query.node)?;
        validate::name("id_contains", &query.id_contains)?;
        if query.connected_only && query.disconnected_only {
            return Err(InvalidField::new("disconnected_only", "cannot be combined with `connected_only`"));
        }
        validate::labels(&query.labels)
    }

    pub(super) async fn device_page(
        &self,
        request: ListDevicesRequest,
    ) -> Result<ListDevicesResponse, Refusal> {
        self.check_filters(&request)?;
        let sorted: BTreeMap<&str, &str> =
            request.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let namespace = validate::namespace(&request.namespace);
        let state = match (request.connected_only, request.disconnected_only) {
            (true, _) => "connected",
            (_, true) => "disconnected",
            _ => "",
        };
        let mut filters = vec![namespace, &request.group, &request.node, state];
        filters.extend(sorted.iter().flat_map(|(key, value)| [*key, *value]));
        if !request.id_contains.is_empty() {
            filters.extend(["id_contains", &request.id_contains]);
        }
        if request.missing_only {
            filters.push("missing");
        }
        if request.health().count() < request.health.len() {
            return Err(InvalidField::new("health", "contains an unknown state").into());
        }
        DeviceOrder::try_from(request.order)
            .map_err(|_| InvalidField::new("order", "is not a known order"))?;
        let is_plain =
            request.health.is_empty() && request.order == 0 && !request.descending && !request.missing_only;
        let selection = format!("{:?} {} {}", request.health, request.order, request.descending);
        if !is_plain {
            filters.push(&selection);
        }
        let page = Page::read(request.page_size, &request.page_token, &filters)?;

        let index = fresh(&self.cluster, request.consistency, request.min_index).await?;
        let _turn = self.router.listing_turn().await.map_err(|failure| Refusal::from(&failure))?;
        let response = if is_plain && !request.with_counts {
            self.page_from_replica(&request, &page).await
        } else if let Some(positions) = self.search_ahead(&request, &page, index).await {
            self.page_at(&request, &page, &positions).await
        } else {
            self.page_from_holders(&request, &page).await
        };
        Ok(ListDevicesResponse { index: index.0, cluster_id: cluster_id(&self.cluster), ..response })
    }

    /// Lists devices by ID. This avoids a scan of all devices for most pages.
    async fn page_from_replica(&self, request: &ListDevicesRequest, page: &Page) -> ListDevicesResponse {
        let view = self.cluster.view();
        let devices = device_search::filter(view, request).map(|filter| {
            view.devices_after(&request.namespace, page.after.as_deref(), &filter, page.limit())
        });
        let (mut devices, next_page_token) = page.fill(
            &devices.unwrap_or_default(),
            |device| device.key.device.as_str(),
            |device| self.show(device),
        );
        let unanswered = if request.with_health {
            self.add_health(&request.namespace, &mut devices).await
        } else {
            Vec::new()
        };
        ListDevicesResponse { devices, next_page_token, unanswered, ..ListDevicesResponse::default() }
    }

    /// Returns the positions of a later page of a long listing, from an earlier search if possible.
    async fn search_ahead(
        &self,
        request: &ListDevicesRequest,
        page: &Page,
        index: LogIndex,
    ) -> Option<Vec<Position>> {
        let view = self.cluster.view();
        let limit = (view.counts().devices as usize / SEARCH_AHEAD_SHARE).min(SEARCH_RESULTS);
        // Nodes of the previous release return at most one page.
        if request.with_counts || limit < 2 * page.limit() || view.feature_level() < FeatureLevel::V0_4 {
            return None;
        }
        let (after, query, at) = (page.after.as_ref()?, query_of(request), Instant::now());
        let required = match request.consistency() {
            Consistency::Linearizable => index,
            Consistency::Unspecified | Consistency::Local => LogIndex(request.min_index),
        };
        if let Some(positions) = self.searches.page(&query, after, page.limit(), required, at) {
            return Some(positions);
        }
        let found = self.search(request.clone(), Vec::new(), Some(after.clone()), limit).await;
        if !found.unanswered.is_empty() {
            return None;
        }
        let position = |it: DeviceCondition| Position { sort_key: it.sort_key, device_id: it.device_id };
        let found: Vec<_> = found.devices.into_iter().map(position).collect();
        let search =
            Search { query, after: after.clone(), is_complete: found.len() < limit, found, index, at };
        let positions = search.page(after, page.limit());
        self.searches.insert(search);
        positions
    }

    /// Lists the devices at `positions` that still match.
    async fn page_at(
        &self,
        request: &ListDevicesRequest,
        page: &Page,
        positions: &[Position],
    ) -> ListDevicesResponse {
        if positions.is_empty() {
            return ListDevicesResponse::default();
        }
        let ids = positions.iter().map(|it| it.device_id.clone()).collect();
        let Found { devices, unanswered, .. } =
            self.search(request.clone(), ids, None, 2 * positions.len()).await;
        let conditions: HashMap<_, _> = devices.iter().map(|it| (&it.device_id, it)).collect();
        let show = |it: &Position| self.show_found(request, conditions.get(&it.device_id).copied());
        let (mut devices, next_page_token) = page.fill(positions, |it| &it.sort_key, show);
        keep_current(request, &mut devices);
        ListDevicesResponse { devices, next_page_token, unanswered, ..Default::default() }
    }

    /// Returns a placeholder without an ID if the device no longer matches or exists.
    fn show_found(&self, request: &ListDevicesRequest, condition: Option<&DeviceCondition>) -> Device {
        let show = |condition: &DeviceCondition| {
            let known =
                self.cluster.view().device(&DeviceKey::new(&request.namespace, &condition.device_id))?;
            Some(device_search::with_condition(self.show(&known), condition))
        };
        condition.and_then(show).unwrap_or_default()
    }

    /// Lists devices in a way that depends on their health or needs counts.
    async fn page_from_holders(&self, request: &ListDevicesRequest, page: &Page) -> ListDevicesResponse {
        let Found { devices, mut health_counts, unanswered } =
            self.search(request.clone(), Vec::new(), page.after.clone(), page.limit()).await;
        let show = |condition: &DeviceCondition| self.show_found(request, Some(condition));
        let (mut devices, next_page_token) = page.fill(&devices, |device| &device.sort_key, show);
        keep_current(request, &mut devices);
        if !request.with_counts {
            health_counts.clear();
        }
        let matching = health_counts
            .iter()
            .filter(|it| request.health.is_empty() || request.health.contains(&it.health));
        let total_size = matching.map(|count| count.devices).sum();
        ListDevicesResponse {
            devices,
            next_page_token,
            total_size,
            health_counts,
            unanswered,
            ..Default::default()
        }
    }

    pub(super) async fn group_page(&self, request: ListGroupsRequest) -> Result<ListGroupsResponse, Refusal> {
        validate::name("namespace", &request.namespace)?;
        let namespace = validate::namespace(&request.namespace);
        let page = Page::read(request.page_size, &request.page_token, &["groups", namespace])?;
        let index = fresh(&self.cluster, request.consistency, request.min_index).await?;
        let groups = self.cluster.view().groups_after(namespace, page.after.as_deref(), page.limit());
        let (groups, next_page_token) = page.fill(
            &groups,
            |group| group.name.as_str(),
            |group| Group {
                name: group.name.to_string(),
                connected: group.connected,
                capacity: group.capacity,
                devices: group.devices,
                actions: group.actions.iter().map(ToString::to_string).collect(),
            },
        );
        Ok(ListGroupsResponse {
            groups,
            next_page_token,
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        })
    }

    pub(super) async fn end_session(
        &self,
        request: DisconnectDeviceRequest,
        scope: Scope,
    ) -> Result<DisconnectDeviceResponse, Refusal> {
        let device_id = &request.device_id;
        let key = device_key(&request.namespace, device_id)?;
        catch_up(&self.cluster).await?;
        let device = self.cluster.view().device(&key).ok_or_else(|| Refusal::unknown_device(device_id))?;
        let held = device.session.ok_or_else(|| Refusal::not_connected(device_id))?;
        if request.epoch != 0 && request.epoch != held.epoch.0 {
            return Err(Refusal::epoch_mismatch(device_id, held.epoch.0));
        }
        let index = match scope {
            Scope::Namespace => {
                let ended = self.cluster.disconnect(key, held.epoch).await;
                ended.map_err(|error| Refusal::of_change(device_id, &error))?
            }
            Scope::Groups(..) => {
                let change = DeviceChange::Disconnect { epoch: held.epoch, at: unix_now() };
                let ended = scope.commit(&self.cluster, change).await;
                ended.map_err(|error| Refusal::of_administration(device_id, &error))?
            }
        };
        Ok(DisconnectDeviceResponse {
            epoch: held.epoch.0,
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        })
    }
}

/// Drops placeholders, the second report of a device that moved between nodes, and missing devices that have
/// returned during the search.
fn keep_current(request: &ListDevicesRequest, devices: &mut Vec<Device>) {
    let mut seen = HashSet::new();
    devices.retain(|device| !device.device_id.is_empty() && seen.insert(device.device_id.clone()));
    devices.retain(|device| device.missing || !request.missing_only);
}
