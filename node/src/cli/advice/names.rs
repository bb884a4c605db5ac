//! Explains why a group, action or device was not found, and suggests the nearest existing name.

use std::collections::BTreeSet;

use rollcall_proto::{
    api::{
        Device, DeviceHealth, GetDeviceRequest, ListDevicesRequest, ListGroupsRequest, ListNamespacesRequest,
        WhoAmIResponse, diagnosis_service_client::DiagnosisServiceClient,
        registry_service_client::RegistryServiceClient,
    },
    control::escape,
};
use rollcall_registry::model::profile::ANY_ACTION;
use rollcall_transport::AuthorizedChannel;
use tokio::time::timeout;
use tonic::{Code, Status};

use crate::cli::{
    client::Nodes,
    limits::{ADVICE_NAMES, ADVICE_NAMES_SHOWN, ADVICE_TIMEOUT},
    pages, permissions, spelling,
};

/// Looks up names in one namespace. Methods return `None` if they have nothing to add, which
/// includes the case that the user may not read the names.
pub(in crate::cli) struct Names {
    client: RegistryServiceClient<AuthorizedChannel>,
    diagnosis: DiagnosisServiceClient<AuthorizedChannel>,
    namespace: String,
    caller: WhoAmIResponse,
}

/// Runs `lookup` for a command that prints its own hint, giving up after [`ADVICE_TIMEOUT`].
pub(in crate::cli) async fn hint(
    nodes: &Nodes,
    namespace: &str,
    lookup: impl AsyncFnOnce(Names) -> Option<String>,
) -> Option<String> {
    let lookup = async { lookup(Names::connect(nodes, namespace).await?).await };
    timeout(ADVICE_TIMEOUT, Box::pin(lookup)).await.ok().flatten()
}

impl Names {
    pub(super) async fn connect(nodes: &Nodes, namespace: &str) -> Option<Self> {
        let channel = nodes.connect().await.ok()?;
        let caller = permissions::who_am_i(channel.clone()).await.ok()?;
        permissions::may_call(&caller, "ListDevices").then(|| Self {
            caller,
            client: RegistryServiceClient::new(channel.clone()),
            diagnosis: DiagnosisServiceClient::new(channel),
            namespace: namespace.to_owned(),
        })
    }

    /// Explains that the namespace is empty, if that is the case and another one is not.
    pub(in crate::cli) async fn unknown_namespace(&self) -> Option<String> {
        let response = self.diagnosis.clone().list_namespaces(ListNamespacesRequest {}).await.ok()?;
        let known: BTreeSet<String> = response.into_inner().namespaces.into_iter().collect();
        // The list may be incomplete, so the absence of devices is checked too.
        if known.is_empty()
            || known.contains(&self.namespace)
            || !self.devices(None, Presence::Any, 1).await?.is_empty()
        {
            return None;
        }
        let next = spelling::suggestion(&self.namespace, &known)
            .unwrap_or_else(|| format!("try --namespace with {}", listed(&known)));
        Some(format!("the namespace `{}` has no devices: {next}", escape(&self.namespace)))
    }

    /// Explains that `group` does not exist, if that is the case.
    pub(in crate::cli) async fn unknown_group(&self, group: &str) -> Option<String> {
        if !self.may_read(None) {
            return None;
        }
        let request = ListGroupsRequest {
            namespace: self.namespace.clone(),
            page_size: pages::size(None),
            ..ListGroupsRequest::default()
        };
        let groups = pages::read_without_retries(Some(ADVICE_NAMES), async |page_token| {
            let request = ListGroupsRequest { page_token, ..request.clone() };
            let page = self.client.clone().list_groups(request).await?.into_inner();
            Ok((page.groups.into_iter().map(|group| group.name).collect(), page.next_page_token))
        });
        let groups: BTreeSet<String> = groups.await.ok()?.into_iter().collect();
        if groups.contains(group) || groups.len() == ADVICE_NAMES {
            return None;
        }
        let namespace = escape(&self.namespace);
        if groups.is_empty() {
            let empty =
                || format!("the namespace `{namespace}` has no devices: connect one, or check --namespace");
            return Some(self.unknown_namespace().await.unwrap_or_else(empty));
        }
        let next =
            spelling::suggestion(group, &groups).unwrap_or_else(|| format!("it has {}", listed(&groups)));
        Some(format!("the namespace `{namespace}` has no group `{}`: {next}", escape(group)))
    }

    /// Explains why no device of `group` can take a call.
    pub(super) async fn group_without_devices(&self, group: &str) -> Option<String> {
        if self.devices(Some(group), Presence::Any, 1).await?.is_empty() {
            return self.unknown_group(group).await;
        }
        let is_offline = self.devices(Some(group), Presence::Connected, 1).await?.is_empty();
        is_offline.then(|| {
            let group = escape(group);
            format!("no device of `{group}` is connected: `rollcall devices list --group {group}` shows them")
        })
    }

    /// Explains that `device`, or else the devices of `group`, do not offer `action`.
    pub(in crate::cli) async fn unknown_action(
        &self,
        action: &str,
        group: Option<&str>,
        device: Option<&str>,
    ) -> Option<String> {
        let devices = match device {
            Some(device) => vec![self.device(device, group).await?.ok()?],
            None => self.devices(group, Presence::Connected, ADVICE_NAMES).await?,
        };
        let actions: BTreeSet<String> = devices
            .into_iter()
            .filter_map(|device| device.session)
            .flat_map(|session| session.actions)
            .collect();
        if actions.is_empty() || actions.contains(action) || actions.contains(ANY_ACTION) {
            return None;
        }
        let next =
            spelling::suggestion(action, &actions).unwrap_or_else(|| format!("try {}", listed(&actions)));
        Some(format!("there is no action `{}`: {next}", escape(action)))
    }

    /// Explains that `device` has no record.
    pub(super) async fn unknown_device(&self, device: &str, group: Option<&str>) -> String {
        let devices = self.devices(group, Presence::Any, ADVICE_NAMES).await.unwrap_or_default();
        let next = spelling::suggestion(device, devices.iter().map(|known| &known.device_id))
            .unwrap_or_else(|| "`rollcall devices list` shows its devices".to_owned());
        let place = match group.filter(|_| !self.may_read(None)) {
            Some(group) => format!("group `{}`", escape(group)),
            None => format!("namespace `{}`", escape(&self.namespace)),
        };
        format!("the {place} has no device `{}`: {next}", escape(device))
    }

    /// Explains that `device` does not exist or is not in `group`, if that is the case.
    pub(super) async fn unavailable_device(&self, device: &str, group: Option<&str>) -> Option<String> {
        let known = match self.device(device, group).await? {
            Ok(known) => known,
            Err(status) if status.code() == Code::NotFound => {
                return Some(self.unknown_device(device, group).await);
            }
            Err(_) => return None,
        };
        let groups: BTreeSet<String> = known.groups.into_iter().collect();
        let group = group.filter(|group| !groups.is_empty() && !groups.contains(*group))?;
        let next =
            spelling::suggestion(group, &groups).unwrap_or_else(|| format!("it is in {}", listed(&groups)));
        Some(format!("`{}` is not in the group `{}`: {next}", escape(device), escape(group)))
    }

    /// Explains a timeout that a longer one would probably not have avoided.
    pub(super) async fn unhealthy_device(&self, device: &str, group: Option<&str>) -> Option<String> {
        let cause = match self.device(device, group).await?.ok()?.health() {
            DeviceHealth::Failing => "calls to it keep failing, so its handler may hang",
            DeviceHealth::Ejected => "its handlers hang",
            DeviceHealth::Silent => "it does not respond at all, so check its power and network",
            DeviceHealth::Detached | DeviceHealth::Offline => "it has lost its connection",
            _ => return None,
        };
        Some(format!(
            "`{}` is unhealthy: {cause}; `rollcall devices status DEVICE` has the details",
            escape(device)
        ))
    }

    fn may_read(&self, group: Option<&str>) -> bool {
        permissions::may(&self.caller, "read", &self.namespace, group)
    }

    async fn device(&self, device: &str, group: Option<&str>) -> Option<Result<Device, Status>> {
        // The device may belong to a group that the caller may not read.
        if !self.may_read(None) {
            let devices = self.devices(group, Presence::Any, ADVICE_NAMES).await?;
            let is_complete = devices.len() < ADVICE_NAMES;
            let found = devices.into_iter().find(|known| known.device_id == device);
            return (is_complete || found.is_some()).then(|| found.ok_or_else(|| Status::not_found(device)));
        }
        let request = GetDeviceRequest {
            namespace: self.namespace.clone(),
            device_id: device.to_owned(),
            with_health: true,
            ..GetDeviceRequest::default()
        };
        Some(
            self.client
                .clone()
                .get_device(request)
                .await
                .map(|found| found.into_inner().device.unwrap_or_default()),
        )
    }

    async fn devices(&self, group: Option<&str>, presence: Presence, limit: usize) -> Option<Vec<Device>> {
        if !self.may_read(group) {
            return None;
        }
        let request = ListDevicesRequest {
            namespace: self.namespace.clone(),
            group: group.unwrap_or_default().to_owned(),
            connected_only: presence == Presence::Connected,
            page_size: pages::size(Some(limit)),
            ..ListDevicesRequest::default()
        };
        let devices = pages::read_without_retries(Some(limit), async |page_token| {
            let request = ListDevicesRequest { page_token, ..request.clone() };
            let page = self.client.clone().list_devices(request).await?.into_inner();
            Ok((page.devices, page.next_page_token))
        });
        devices.await.ok()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Any,
    Connected,
}

/// Formats the first few of `names`.
fn listed(names: &BTreeSet<String>) -> String {
    let shown: Vec<String> =
        names.iter().take(ADVICE_NAMES_SHOWN).map(|it| format!("`{}`", escape(it))).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
