//! Reads devices and groups, and disconnects devices.

use std::collections::BTreeMap;

use rollcall_proto::api::{
    Device, DisconnectDeviceRequest, DisconnectDeviceResponse, DisconnectReason, Group, ListDevicesRequest,
    ListDevicesResponse, ListGroupsRequest, ListGroupsResponse,
};
use rollcall_registry::{
    Registrar,
    clock::{unix_now, wall_clock},
    commands::DeviceChange,
    model::ids::DeviceKey,
    view::{DeviceFilter, DeviceView},
};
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
        },
    },
    calls::{InvalidField, validate},
};

impl RegistryApi {
    /// Converts a device to its API message, adding this node's record of how its last session
    /// ended.
    fn show(&self, known: &DeviceView) -> Device {
        let device = convert::device(known, self.cluster.view());
        let end = if device.session.is_none() { self.router.last_end(&known.key) } else { None };
        let Some(end) = end else { return device };
        let ended = || wall_clock().checked_sub(end.at.elapsed()).map(Into::into);
        let disconnect_reason = match device.disconnect_reason() {
            DisconnectReason::Unspecified => end.reason.to_proto(),
            known => known,
        };
        Device {
            disconnect_time: device.disconnect_time.or_else(ended),
            disconnect_reason: disconnect_reason as i32,
            ..device
        }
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
        let device = self.cluster.view().device(key).map(|device| self.show(&device));
        if device.as_ref().is_some_and(|device| !may(device)) {
            authorization::refuse(from, caller, &format!("read the device {key}"));
        }
        device.filter(may).ok_or_else(|| Refusal::unknown_device(&key.device))
    }

    pub(super) async fn device_page(
        &self,
        request: ListDevicesRequest,
    ) -> Result<ListDevicesResponse, Refusal> {
        validate::name("namespace", &request.namespace)?;
        validate::group(self.cluster.view(), &request.namespace, &request.group)?;
        validate::name("node", &request.node)?;
        validate::name("id_contains", &request.id_contains)?;
        validate::labels(&request.labels)?;
        let sorted: BTreeMap<&str, &str> =
            request.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let namespace = validate::namespace(&request.namespace);
        let state = match (request.connected_only, request.disconnected_only) {
            (false, false) => "",
            (true, false) => "connected",
            (false, true) => "disconnected",
            (true, true) => {
                return Err(InvalidField::new(
                    "disconnected_only",
                    "cannot be combined with `connected_only`",
                )
                .into());
            }
        };
        let mut filters = vec![namespace, &request.group, &request.node, state];
        filters.extend(sorted.iter().flat_map(|(key, value)| [*key, *value]));
        if !request.id_contains.is_empty() {
            filters.extend(["id_contains", &request.id_contains]);
        }
        let page = Page::read(request.page_size, &request.page_token, &filters)?;

        let index = fresh(&self.cluster, request.consistency, request.min_index).await?;
        let view = self.cluster.view();
        let node = (!request.node.is_empty()).then(|| view.node_by_name(&request.node).map(|node| node.id));
        let devices = match node {
            // The request filters by a node that does not exist.
            Some(None) => Vec::new(),
            _ => {
                let filter = DeviceFilter {
                    group: (!request.group.is_empty()).then_some(request.group.as_str()),
                    labels: sorted.into_iter().collect(),
                    node: node.flatten(),
                    connected_only: request.connected_only,
                    disconnected_only: request.disconnected_only,
                    id_contains: &request.id_contains,
                };
                view.devices_after(namespace, page.after.as_deref(), &filter, page.limit())
            }
        };
        let (devices, next_page_token) =
            page.fill(&devices, |device| device.key.device.as_str(), |device| self.show(device));
        Ok(ListDevicesResponse {
            devices,
            next_page_token,
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        })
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
