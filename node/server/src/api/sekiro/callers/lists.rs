//! Sekiro's list endpoints: the groups, and the clients of a group.

use axum::{extract::Request, response::Response};
use rollcall_registry::{model::ids::DEFAULT_NAMESPACE, view::DeviceFilter};

use super::{
    Callers,
    http::{AdmittedRequest, answer},
    reply::{Reply, ServerReply, Target},
};
use crate::{
    access::{AccessDenied, Verb},
    api::sekiro::{
        access::{LIST_DEVICES, LIST_GROUPS},
        offload,
    },
    limits::SEKIRO_LISTED,
};

impl Callers {
    /// Handles `/business/groupList`, which lists the groups with connected devices in sorted
    /// order.
    pub(in crate::api::sekiro) async fn groups_page(&self, request: Request) -> Response {
        let AdmittedRequest { caller, .. } = match self.read(request, LIST_GROUPS).await {
            Ok(admitted) => admitted,
            Err(response) => return *response,
        };
        if let Some(overloaded) = self.overloaded() {
            return answer(overloaded, false).await;
        }
        let list = offload::run(offload::LARGE, {
            let view = self.view.clone();
            move || {
                let groups = view.groups_after("", None, SEKIRO_LISTED).into_iter();
                let may_see = |group: &str| caller.identity.may(Verb::Read, DEFAULT_NAMESPACE, Some(group));
                let groups = groups.filter(|group| group.connected > 0 && may_see(&group.name));
                ServerReply::list(groups.map(|group| group.name.into()).collect())
            }
        });
        answer(list.await.into(), false).await
    }

    /// Handles `/business/clientQueue`, which lists the connected devices of a group in sorted
    /// order.
    pub(in crate::api::sekiro) async fn clients_page(&self, request: Request) -> Response {
        let AdmittedRequest { caller, call, .. } = match self.read(request, LIST_DEVICES).await {
            Ok(admitted) => admitted,
            Err(response) => return *response,
        };
        let Some(group) = call.group else {
            return answer(Reply::without_group(), false).await;
        };
        if !caller.identity.may(Verb::Read, DEFAULT_NAMESPACE, Some(&group)) {
            return answer(AccessDenied::NotPermitted.into(), false).await;
        }
        if let Some(overloaded) = self.overloaded() {
            return answer(overloaded, false).await;
        }
        let view = self.view.clone();
        let list = offload::run(offload::LARGE, move || {
            let filter =
                DeviceFilter { group: Some(&group), connected_only: true, ..DeviceFilter::default() };
            let devices = view.devices_after("", None, &filter, SEKIRO_LISTED);
            let target = Target { group: group.clone(), client_id: None };
            let clients = devices.iter().map(|device| target.client_id(&device.key.device).to_owned());
            ServerReply::list(clients.collect())
        });
        answer(list.await.into(), false).await
    }

    /// Returns an error reply if the node is overloaded. List requests are the first to be shed
    /// under load.
    fn overloaded(&self) -> Option<Reply> {
        let failure = self.router.admit_listing().err()?;
        Some(Reply::of_failure(&failure, &Target::default(), 0))
    }
}
