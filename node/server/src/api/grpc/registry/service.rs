//! The request handlers of `rollcall.v1.RegistryService`.

mod counts;
mod devices;
mod files;

use std::pin::Pin;

use futures::Stream;
use rollcall_proto::api::{
    ApplyGroupPoliciesRequest, ApplyGroupPoliciesResponse, CountDevicesRequest, CountDevicesResponse,
    CreateDeviceRequest, CreateDeviceResponse, DeleteDeviceRequest, DeleteDeviceResponse,
    DisconnectDeviceRequest, DisconnectDeviceResponse, DismissDeviceRequest, DismissDeviceResponse,
    ExplainRouteRequest, ExplainRouteResponse, ExportDevicesRequest, ExportDevicesResponse, GetDeviceRequest,
    GetDeviceResponse, GetDeviceStatusRequest, GetDeviceStatusResponse, GetGroupPolicyRequest,
    GetGroupPolicyResponse, GetNamespaceUsageRequest, GetNamespaceUsageResponse, GetRegistryPolicyRequest,
    GetRegistryPolicyResponse, GroupPolicy, InviteDeviceRequest, InviteDeviceResponse, ListDevicesRequest,
    ListDevicesResponse, ListEnrolmentsRequest, ListEnrolmentsResponse, ListGroupPoliciesRequest,
    ListGroupPoliciesResponse, ListGroupsRequest, ListGroupsResponse, ListSampledCallsRequest,
    ListSampledCallsResponse, PlanDeviceImportRequest, PlanDeviceImportResponse, RevokeEnrolmentRequest,
    RevokeEnrolmentResponse, SetGroupPolicyRequest, SetGroupPolicyResponse, UpdateDeviceRequest,
    UpdateDeviceResponse, UpdateRegistryPolicyRequest, UpdateRegistryPolicyResponse, WatchDevicesRequest,
    WatchDevicesResponse, registry_service_server::RegistryService,
};
use rollcall_registry::{
    Registrar, Registry,
    model::ids::{DeviceKey, LogIndex},
};
use rollcall_router::Router;
use tonic::{Request, Response, Status};

use super::search_cache::SearchCache;
use super::{
    administration, device_status, enrolment, group_policies, route_explanation::RouteExplainer,
    sampled_calls, watch,
};
use crate::{
    access::{Identity, SessionCredential, Verb, audit},
    api::{
        error::{Refusal, status},
        grpc::{
            Enforcement,
            authorization::{
                Groups, authorize_device, authorize_token, may_in_all, permit, permit_watch, refuse,
            },
            connection_end::{DrainSignals, connection_end},
            consistency::{cluster_id, fresh},
            peer::other_nodes::OtherNodes,
        },
    },
    calls::{policy::Policies, validate},
    events::patterns::{check_scope, group_filter},
    namespace_usage::NamespaceUsage,
    webhook::{self, WebhookTargets},
};

/// Implements `rollcall.v1.RegistryService`.
#[derive(Clone)]
pub struct RegistryApi {
    cluster: Registry,
    router: Router<Registry>,
    others: OtherNodes,
    policies: Policies,
    webhooks: WebhookTargets,
    usage: NamespaceUsage,
    routes: RouteExplainer,
    searches: SearchCache,
    closing: DrainSignals,
}

impl RegistryApi {
    fn enforcement(&self) -> Enforcement {
        let access = self.routes.access.clone();
        Enforcement { cluster: self.cluster.clone(), others: self.others.clone(), access }
    }

    /// Creates the service. `webhooks` restricts the webhook destinations in policies, and
    /// `closing` ends watch streams when the node drains.
    pub fn new(
        cluster: Registry,
        router: Router<Registry>,
        others: OtherNodes,
        webhooks: WebhookTargets,
        usage: NamespaceUsage,
        routes: RouteExplainer,
        closing: DrainSignals,
    ) -> Self {
        Self {
            cluster,
            router,
            others,
            policies: usage.policies.clone(),
            webhooks,
            usage,
            routes,
            searches: SearchCache::default(),
            closing,
        }
    }

    /// Fails if the node is overloaded. Listings are the first requests to be shed.
    fn check_overload(&self) -> Result<(), Status> {
        self.router.admit_listing().map_err(|failure| status::of_failure(&failure))
    }
}

#[tonic::async_trait]
impl RegistryService for RegistryApi {
    async fn get_device(
        &self,
        request: Request<GetDeviceRequest>,
    ) -> Result<Response<GetDeviceResponse>, Status> {
        let who = Identity::of(request.extensions());
        let (_, extensions, request) = request.into_parts();
        let key = device_key(&request.namespace, &request.device_id)?;
        let index = fresh(&self.cluster, request.consistency, request.min_index).await?;
        let device = self.visible_device(&who, &extensions, &key)?;
        let device = if request.with_health { self.with_health(device).await } else { device };
        Ok(Response::new(GetDeviceResponse {
            device: Some(device),
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn get_device_status(
        &self,
        request: Request<GetDeviceStatusRequest>,
    ) -> Result<Response<GetDeviceStatusResponse>, Status> {
        let who = Identity::of(request.extensions());
        let (_, extensions, request) = request.into_parts();
        let key = device_key(&request.namespace, &request.device_id)?;
        let device = self.visible_device(&who, &extensions, &key)?;
        let calls = self.routes.calls.stats();
        let status =
            device_status::gather(&self.cluster, &self.router, calls, &self.others, &who, device).await;
        Ok(Response::new(status))
    }

    async fn list_devices(
        &self,
        request: Request<ListDevicesRequest>,
    ) -> Result<Response<ListDevicesResponse>, Status> {
        let asked = request.get_ref();
        permit(&request, Verb::Read, &asked.namespace, &asked.group)?;
        Ok(Response::new(self.device_page(request.into_inner()).await?))
    }

    async fn count_devices(
        &self,
        request: Request<CountDevicesRequest>,
    ) -> Result<Response<CountDevicesResponse>, Status> {
        let query = request.get_ref().query.clone().unwrap_or_default();
        permit(&request, Verb::Read, &query.namespace, &query.group)?;
        Ok(Response::new(self.count(request.into_inner()).await?))
    }

    async fn list_groups(
        &self,
        request: Request<ListGroupsRequest>,
    ) -> Result<Response<ListGroupsResponse>, Status> {
        self.check_overload()?;
        permit(&request, Verb::Read, &request.get_ref().namespace, "")?;
        Ok(Response::new(self.group_page(request.into_inner()).await?))
    }

    type WatchDevicesStream = Pin<Box<dyn Stream<Item = Result<WatchDevicesResponse, Status>> + Send>>;

    async fn watch_devices(
        &self,
        request: Request<WatchDevicesRequest>,
    ) -> Result<Response<Self::WatchDevicesStream>, Status> {
        let charge = self.router.admit_watch().map_err(|failure| status::of_failure(&failure))?;
        let asked = request.get_ref();
        permit_watch(&request, &asked.namespace, group_filter(&asked.group))?;
        let connection_end = connection_end(&request, &self.closing);
        let drained = self.closing.drained.clone();
        let changes = watch::open(&self.cluster, request.into_inner(), connection_end, drained)?;
        Ok(Response::new(Box::pin(charge.held_by(changes))))
    }

    async fn disconnect_device(
        &self,
        request: Request<DisconnectDeviceRequest>,
    ) -> Result<Response<DisconnectDeviceResponse>, Status> {
        let asked = request.get_ref();
        let scope =
            authorize_device(&request, &self.cluster, &asked.namespace, &asked.device_id, Groups::Kept)
                .await?;
        Ok(Response::new(self.end_session(request.into_inner(), scope).await?))
    }

    async fn explain_route(
        &self,
        request: Request<ExplainRouteRequest>,
    ) -> Result<Response<ExplainRouteResponse>, Status> {
        permit(&request, Verb::Read, &request.get_ref().namespace, &request.get_ref().group)?;
        let (_, extensions, request) = request.into_parts();
        let mut explained = self.routes.explain(request, &extensions).await?;
        if let Some(device) = explained.device.take() {
            explained.device = Some(self.with_health(device).await);
        }
        Ok(Response::new(explained))
    }

    async fn create_device(
        &self,
        request: Request<CreateDeviceRequest>,
    ) -> Result<Response<CreateDeviceResponse>, Status> {
        let asked = request.get_ref();
        let scope = authorize_device(
            &request,
            &self.cluster,
            &asked.namespace,
            &asked.device_id,
            Groups::Assigned(&asked.groups),
        )
        .await?;
        let (device, index) = administration::create(&self.cluster, request.into_inner(), scope).await?;
        let cluster_id = cluster_id(&self.cluster);
        Ok(Response::new(CreateDeviceResponse { device: Some(device), index: index.0, cluster_id }))
    }

    async fn update_device(
        &self,
        request: Request<UpdateDeviceRequest>,
    ) -> Result<Response<UpdateDeviceResponse>, Status> {
        let asked = request.get_ref();
        audit::about(request.extensions(), || administration::describe(asked));
        let groups = administration::groups_after(asked);
        let scope =
            authorize_device(&request, &self.cluster, &asked.namespace, &asked.device_id, groups).await?;
        let disables = administration::disables(asked);
        let (device, index) = administration::update(&self.cluster, request.into_inner(), scope).await?;
        if disables {
            self.enforcement().confirm(index).await?;
        }
        let cluster_id = cluster_id(&self.cluster);
        Ok(Response::new(UpdateDeviceResponse { device: Some(device), index: index.0, cluster_id }))
    }

    async fn delete_device(
        &self,
        request: Request<DeleteDeviceRequest>,
    ) -> Result<Response<DeleteDeviceResponse>, Status> {
        let asked = request.get_ref();
        let scope =
            authorize_device(&request, &self.cluster, &asked.namespace, &asked.device_id, Groups::Kept)
                .await?;
        let (index, has_key) = administration::delete(&self.cluster, request.into_inner(), scope).await?;
        let cluster_id = cluster_id(&self.cluster);
        Ok(Response::new(DeleteDeviceResponse { index: index.0, cluster_id, has_key }))
    }

    async fn dismiss_device(
        &self,
        request: Request<DismissDeviceRequest>,
    ) -> Result<Response<DismissDeviceResponse>, Status> {
        let asked = request.get_ref();
        let scope =
            authorize_device(&request, &self.cluster, &asked.namespace, &asked.device_id, Groups::Kept)
                .await?;
        let index = administration::dismiss(&self.cluster, request.into_inner(), scope).await?;
        Ok(Response::new(DismissDeviceResponse { index: index.0, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn export_devices(
        &self,
        request: Request<ExportDevicesRequest>,
    ) -> Result<Response<ExportDevicesResponse>, Status> {
        self.check_overload()?;
        let query = request.get_ref().query.clone().unwrap_or_default();
        permit(&request, Verb::Read, &query.namespace, &query.group)?;
        Ok(Response::new(ExportDevicesResponse { csv: self.export(query).await? }))
    }

    async fn plan_device_import(
        &self,
        request: Request<PlanDeviceImportRequest>,
    ) -> Result<Response<PlanDeviceImportResponse>, Status> {
        self.check_overload()?;
        let who = Identity::of(request.extensions());
        let namespace = validate::namespace(&request.get_ref().namespace);
        validate::name("namespace", namespace)?;
        audit::about(request.extensions(), || format!("{namespace}/*"));
        if !who.may_within(Verb::Administer, namespace) || !who.may_within(Verb::Read, namespace) {
            return Err(refuse(request.extensions(), &who, &format!("import devices into {namespace}")));
        }
        Ok(Response::new(self.plan_import(who, request.into_inner()).await?))
    }

    async fn get_registry_policy(
        &self,
        _request: Request<GetRegistryPolicyRequest>,
    ) -> Result<Response<GetRegistryPolicyResponse>, Status> {
        let index = self.cluster.view().applied_index().0;
        let policy = Some(administration::show_policy(self.cluster.view().registration_policy()));
        Ok(Response::new(GetRegistryPolicyResponse { policy, index, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn update_registry_policy(
        &self,
        request: Request<UpdateRegistryPolicyRequest>,
    ) -> Result<Response<UpdateRegistryPolicyResponse>, Status> {
        audit::about(request.extensions(), || format!("{:?}", request.get_ref().policy));
        let wanted = request.into_inner().policy.unwrap_or_default();
        let index = administration::set_policy(&self.cluster, wanted).await?.0;
        let policy = Some(administration::show_policy(self.cluster.view().registration_policy()));
        Ok(Response::new(UpdateRegistryPolicyResponse {
            policy,
            index,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn get_group_policy(
        &self,
        request: Request<GetGroupPolicyRequest>,
    ) -> Result<Response<GetGroupPolicyResponse>, Status> {
        let asked = request.get_ref();
        permit(&request, Verb::Read, &asked.namespace, &asked.group)?;
        let mut response = group_policies::get(&self.cluster, asked)?;
        hide_secrets(&request, &mut response.policy);
        Ok(Response::new(response))
    }

    async fn list_group_policies(
        &self,
        request: Request<ListGroupPoliciesRequest>,
    ) -> Result<Response<ListGroupPoliciesResponse>, Status> {
        permit(&request, Verb::Read, &request.get_ref().namespace, "")?;
        self.check_overload()?;
        let mut response = group_policies::list(&self.cluster, request.get_ref())?;
        hide_secrets(&request, &mut response.policies);
        Ok(Response::new(response))
    }

    async fn set_group_policy(
        &self,
        request: Request<SetGroupPolicyRequest>,
    ) -> Result<Response<SetGroupPolicyResponse>, Status> {
        let (namespace, group) = match &request.get_ref().policy {
            Some(policy) => (policy.namespace.clone(), policy.group.clone()),
            None => Default::default(),
        };
        permit(&request, Verb::Administer, &namespace, &group)?;
        let who = Identity::of(request.extensions());
        let response = group_policies::set(&self.cluster, &self.webhooks, &who, request.into_inner()).await?;
        if response.policy.iter().any(group_policies::restricts_access) {
            self.enforcement().confirm(LogIndex(response.index)).await?;
        }
        Ok(Response::new(response))
    }

    async fn apply_group_policies(
        &self,
        request: Request<ApplyGroupPoliciesRequest>,
    ) -> Result<Response<ApplyGroupPoliciesResponse>, Status> {
        for policy in &request.get_ref().policies {
            permit(&request, Verb::Administer, &policy.namespace, &policy.group)?;
        }
        let who = Identity::of(request.extensions());
        let request = request.into_inner();
        let restricts = !request.dry_run && request.policies.iter().any(group_policies::restricts_access);
        let response = group_policies::apply(&self.cluster, &self.webhooks, &who, request).await?;
        if restricts {
            self.enforcement().confirm(LogIndex(response.index)).await?;
        }
        Ok(Response::new(response))
    }

    async fn list_sampled_calls(
        &self,
        request: Request<ListSampledCallsRequest>,
    ) -> Result<Response<ListSampledCallsResponse>, Status> {
        let asked = request.get_ref();
        // Samples contain payloads, so reading them requires the same permission as setting the
        // sampling rule.
        permit(&request, Verb::Administer, &asked.namespace, &asked.group)?;
        Ok(Response::new(sampled_calls::list(&self.cluster, &self.policies, asked)?))
    }

    async fn get_namespace_usage(
        &self,
        request: Request<GetNamespaceUsageRequest>,
    ) -> Result<Response<GetNamespaceUsageResponse>, Status> {
        let namespace = &request.get_ref().namespace;
        permit(&request, Verb::Read, namespace, "")?;
        self.check_overload()?;
        check_scope(self.cluster.view(), validate::namespace(namespace), "")?;
        let resources = self.usage.of(validate::namespace(namespace));
        Ok(Response::new(GetNamespaceUsageResponse { resources, node: self.cluster.status().name }))
    }

    async fn invite_device(
        &self,
        request: Request<InviteDeviceRequest>,
    ) -> Result<Response<InviteDeviceResponse>, Status> {
        let asked = request.get_ref();
        audit::about(request.extensions(), || {
            format!("device {}", DeviceKey::new(&asked.namespace, &asked.device_id))
        });
        if asked.device_id.ends_with('*') {
            permit(&request, Verb::Administer, &asked.namespace, "")?;
        }
        let scope = authorize_device(
            &request,
            &self.cluster,
            &asked.namespace,
            &asked.device_id,
            Groups::Assigned(&asked.groups),
        )
        .await?;
        if request.extensions().get::<SessionCredential>().is_none() {
            return Err(Refusal::access_is_open().into());
        }
        Ok(Response::new(enrolment::invite(&self.cluster, request.into_inner(), scope).await?))
    }

    async fn list_enrolments(
        &self,
        request: Request<ListEnrolmentsRequest>,
    ) -> Result<Response<ListEnrolmentsResponse>, Status> {
        let who = Identity::of(request.extensions());
        let namespace = validate::namespace(&request.get_ref().namespace);
        if !who.may_within(Verb::Read, namespace) {
            return Err(refuse(request.extensions(), &who, &format!("Read {namespace}")));
        }
        self.check_overload()?;
        let may_read = |groups: &[_]| may_in_all(&who, Verb::Read, namespace, groups);
        Ok(Response::new(enrolment::list(&self.cluster, request.get_ref(), may_read)?))
    }

    async fn revoke_enrolment(
        &self,
        request: Request<RevokeEnrolmentRequest>,
    ) -> Result<Response<RevokeEnrolmentResponse>, Status> {
        let asked = request.get_ref();
        let scope = if asked.device_id.is_empty() {
            audit::about(request.extensions(), || format!("enrolment token {}", asked.token_id));
            authorize_token(&request, &self.cluster, &asked.namespace, &asked.token_id).await?
        } else {
            authorize_device(&request, &self.cluster, &asked.namespace, &asked.device_id, Groups::Kept)
                .await?
        };
        let named = enrolment::named(&self.cluster, asked).await?;
        Ok(Response::new(enrolment::revoke(&self.enforcement(), named, scope).await?))
    }
}

/// Redacts the webhooks of the policies that the caller may not administer.
fn hide_secrets<'a, T>(request: &Request<T>, policies: impl IntoIterator<Item = &'a mut GroupPolicy>) {
    let caller = Identity::of(request.extensions());
    for policy in policies {
        let group = Some(policy.group.as_str()).filter(|group| !group.is_empty());
        if !caller.may(Verb::Administer, &policy.namespace, group) {
            webhook::redact(policy);
        }
    }
}

fn device_key(namespace: &str, device_id: &str) -> Result<DeviceKey, Refusal> {
    validate::device(namespace, device_id)?;
    Ok(DeviceKey::new(namespace, device_id))
}
