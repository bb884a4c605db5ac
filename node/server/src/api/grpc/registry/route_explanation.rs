//! `ExplainRoute`: takes a call through the decisions of the real call path without sending it.
//!
//! The verdict comes only from the code that handles real calls: [`CallService::dry_run`] for
//! admission, the router for the candidate nodes and the choice among them, and each holder for its
//! sessions. This module
//! runs them in order, and `route_steps` describes their results.

use std::sync::Arc;

use compact_str::CompactString;
use futures::future::join_all;
use rollcall_proto::{
    api::{ExplainRouteRequest, ExplainRouteResponse, RouteStep},
    peer::{CheckDeliveryRequest, CheckDeliveryResponse},
};
use rollcall_registry::{
    Registrar, Registry,
    model::ids::{DeviceKey, Epoch, NodeId},
    view::DeviceView,
};
use rollcall_router::{Call, Candidate, Failure, Headers, Reason, Router, Start, predict_group_call};
use rollcall_transport::{ConnectionBudget, Peer};
use tonic::{Extensions, Status};

use super::route_steps::{
    check, choice, device_step, failed, group_holder_step, holder_step, link_step, record_steps, step,
};
use crate::{
    access::{AccessControl, CallScope, Identity, Verb},
    api::{
        error::{Refusal, status, status::kind},
        grpc::{
            OtherNodes, authorization::refuse, consistency::cluster_id, convert,
            peer::other_nodes::StatusClient,
        },
    },
    calls::{AfterFailure, Arrival, CallContext, CallRequest, CallService, DryRun, InvalidField, validate},
    telemetry::traces::Method,
};

/// Required by [`CallContext`]. A dry run is not traced.
static METHOD: Method =
    Method { system: "grpc", name: "rollcall.v1.RegistryService/ExplainRoute", status: status::name_of_end };

/// Checks that a request addressed to the node `from` has reached that node. An empty name matches
/// any node.
///
/// # Errors
/// Fails if `from` names another node. If that node exists, the error includes its API address.
pub(crate) fn check_addressed_node(cluster: &Registry, from: &str) -> Result<(), Refusal> {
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

/// Explains the routes of calls that start on this node.
#[derive(Clone)]
pub struct RouteExplainer {
    pub cluster: Registry,
    pub router: Router<Registry>,
    pub others: OtherNodes,
    pub calls: CallService,
    pub access: AccessControl,
}

impl RouteExplainer {
    /// Explains a call. The sender must already be authorized to read `request.group`.
    ///
    /// # Errors
    /// Fails if the request is invalid, or names another caller without the permission to do so.
    pub(super) async fn explain(
        &self,
        request: ExplainRouteRequest,
        extensions: &Extensions,
    ) -> Result<ExplainRouteResponse, Status> {
        validate::name("from", &request.from)?;
        if request.group.is_empty() {
            validate::device(&request.namespace, &request.device_id)?;
        }
        validate::name("namespace", &request.namespace)?;
        validate::group(self.cluster.view(), &request.namespace, &request.group)?;
        check_addressed_node(&self.cluster, &request.from)?;
        let sender = Identity::of(extensions);
        let device = self.visible_device(&request, &sender);
        let mut explained = ExplainRouteResponse {
            from: self.cluster.status().name,
            index: self.cluster.view().applied_index().0,
            cluster_id: cluster_id(&self.cluster),
            device: device.as_ref().map(|device| convert::device(device, self.cluster.view())),
            caller: if request.caller.is_empty() { sender.name.clone() } else { request.caller.clone() },
            ..ExplainRouteResponse::default()
        };
        let verdict = match self.caller(&request.caller, sender, extensions)? {
            Ok(caller) => {
                let call = call_request(request, device.as_ref(), &caller);
                (explained.group, explained.action) = (call.group.to_string(), call.action.to_string());
                self.follow(call, &caller, extensions, device.as_ref(), &mut explained).await?
            }
            Err(failure) => {
                explained.steps.push(failed("access", &failure));
                Verdict::Fails(failure)
            }
        };
        explained.reachable = matches!(verdict, Verdict::Reaches);
        if let Verdict::Fails(failure) = verdict {
            explained.failure = Some(status::to_proto(failure));
        }
        Ok(explained)
    }

    /// Looks up the named device. A sender that may read only the named group must not learn of
    /// devices outside it.
    fn visible_device(&self, request: &ExplainRouteRequest, sender: &Identity) -> Option<DeviceView> {
        let device = self.cluster.view().device(&DeviceKey::new(&request.namespace, &request.device_id))?;
        let is_visible =
            device.profile.belongs_to(&request.group) || sender.may(Verb::Read, &device.key.namespace, None);
        is_visible.then_some(device)
    }

    /// Returns the identity whose call is explained, or the failure of its authentication.
    #[allow(clippy::result_large_err)]
    fn caller(
        &self,
        name: &str,
        sender: Arc<Identity>,
        extensions: &Extensions,
    ) -> Result<Result<Arc<Identity>, Failure>, Status> {
        if name.is_empty() || name == sender.name {
            return Ok(Ok(sender));
        }
        if !sender.may_everywhere(Verb::Administer) {
            return Err(refuse(extensions, &sender, "explain the call of another caller"));
        }
        let problem = "must be `anyone`, `token:NAME`, `jwt:ISSUER/SUBJECT` or `certificate:NAME`, with a token or \
                       an issuer that the node's access rules define";
        let identity = self.access.assume(name).ok_or_else(|| InvalidField::new("caller", problem))?;
        Ok(identity.map(Arc::new).map_err(|why| Failure::not_executed(Reason::Unauthenticated, why)))
    }

    /// Takes the call through admission, routing and any fallbacks, and appends the steps.
    async fn follow(
        &self,
        request: CallRequest,
        caller: &Identity,
        extensions: &Extensions,
        device: Option<&DeviceView>,
        explained: &mut ExplainRouteResponse,
    ) -> Result<Verdict, InvalidField> {
        if !request.device_id.is_empty() && (request.group.is_empty() || request.action.is_empty()) {
            return Ok(self.follow_incomplete(&request, device, explained));
        }
        let context = CallContext {
            identity: caller,
            connection: &ConnectionBudget::UNCOUNTED,
            address: extensions.get::<Peer>().and_then(|peer| peer.address),
            arrival: Arrival::now(None),
            method: &METHOD,
        };
        let mut run = self.calls.dry_run(request, context)?;
        explained.steps.extend(admission_steps(&run, caller));
        let routed = self.route(&run.call, device, explained).await;
        if let Err(failure) = run.access.clone().and(run.limits.clone()) {
            return Ok(Verdict::Fails(failure));
        }
        let mut result = run.policy.clone().unwrap_or(Ok(())).and(routed);
        while let Err(failure) = result {
            match run.after_failure(failure, caller) {
                AfterFailure::Fail(failure) => return Ok(Verdict::Fails(failure)),
                AfterFailure::Reply => {
                    explained.steps.push(step("fallback", true, "a rule replies in place of a device"));
                    return Ok(Verdict::FallbackReplies);
                }
                AfterFailure::Redirect(call) => {
                    explained.steps.push(step(
                        "fallback",
                        true,
                        format!("a rule sends the call to group {}", call.group),
                    ));
                    let described = explained.steps.len();
                    result = self.route(&call, None, explained).await;
                    if !Identity::of(extensions).may(Verb::Read, &call.namespace, Some(&call.group)) {
                        explained.steps.truncate(described);
                    }
                }
            }
        }
        Ok(Verdict::Reaches)
    }

    /// Explains a call to a device that has no group or no action, so that no valid call exists.
    /// Usually the device is unknown or has never attached.
    fn follow_incomplete(
        &self,
        request: &CallRequest,
        device: Option<&DeviceView>,
        explained: &mut ExplainRouteResponse,
    ) -> Verdict {
        let call = Call {
            namespace: validate::namespace(&request.namespace).into(),
            device_id: Some(request.device_id.clone()),
            ..Call::new(&request.group, &request.action, "")
        };
        let no_group = || Failure::not_executed(Reason::NotConnected, "the device belongs to no group");
        let failure = self.router.candidates(&call).err().unwrap_or_else(no_group);
        explained.steps.extend(record_steps(&call, device, Some(&failure)));
        Verdict::Fails(failure)
    }

    /// Routes an admitted call, and appends the steps. `device` is the one that the call names.
    async fn route(
        &self,
        call: &Call,
        device: Option<&DeviceView>,
        explained: &mut ExplainRouteResponse,
    ) -> Result<(), Failure> {
        let admitted = self.router.check_admission(call);
        explained.steps.extend(admitted.as_ref().err().map(|failure| failed("node", failure)));
        let routed = match call.device_id {
            Some(_) => self.route_to_device(call, device, explained).await,
            None if call.among.is_some() || call.closed_groups.is_some() => {
                self.route_among(call, &mut explained.steps).await
            }
            None => self.route_to_group(call, &mut explained.steps).await,
        };
        admitted.and(routed.map_err(|failure| self.router.final_failure(call, failure)))
    }

    async fn route_to_device(
        &self,
        call: &Call,
        device: Option<&DeviceView>,
        explained: &mut ExplainRouteResponse,
    ) -> Result<(), Failure> {
        let candidates = self.router.candidates(call);
        explained.steps.extend(record_steps(call, device, candidates.as_ref().err()));
        for candidate in candidates? {
            let holder = convert::node_name(candidate.node, self.cluster.view());
            let is_local = candidate.node == self.cluster.node();
            let held = device.and_then(|device| device.session);
            explained.steps.extend(held.map(|held| holder_step(&self.cluster, &held, &holder, is_local)));
            if !is_local {
                let link = self.router.link(candidate.node);
                explained.round_trip = link.as_ref().and_then(|link| link.round_trip?.try_into().ok());
                explained.steps.push(link_step(link.as_ref(), &holder));
            }
            let (device_step, accepted) = self.check_holder(call, &candidate).await;
            explained.steps.extend(device_step);
            accepted?;
            let how = if is_local { "directly to the device's stream" } else { "in one hop" };
            explained.steps.push(step("delivery", true, how));
        }
        Ok(())
    }

    /// Routes a group call that may use only some devices.
    async fn route_among(&self, call: &Call, steps: &mut Vec<RouteStep>) -> Result<(), Failure> {
        let candidates =
            self.router.candidates(call).inspect_err(|failure| steps.push(failed("registry", failure)))?;
        if call.among.is_some() {
            steps.push(step(
                "registry",
                true,
                "`invoke_devices` limits the call to some devices of the group",
            ));
        }
        for rule in call.closed_groups.iter().flat_map(|closed| closed.0.values()) {
            let detail =
                format!("the rule `{}` of another group excludes the devices of that group", rule.name);
            steps.push(step("policy", true, detail));
        }
        let checked = join_all(candidates.iter().map(|candidate| self.check_holder(call, candidate))).await;
        let mut results = Vec::new();
        // Each device refuses for itself only, so the search sees each as a separate node.
        for (number, (device_step, accepted)) in (1..).zip(checked) {
            steps.extend(device_step);
            results.push((NodeId(number), accepted));
        }
        results.sort_by_key(|(_, accepted)| accepted.is_err());
        predict_group_call(&results)
            .inspect(|()| steps.push(step("delivery", true, "to one of these devices")))
    }

    async fn route_to_group(&self, call: &Call, steps: &mut Vec<RouteStep>) -> Result<(), Failure> {
        let view = self.cluster.view();
        let candidates =
            self.router.candidates(call).inspect_err(|failure| steps.push(failed("registry", failure)))?;
        let labels: Vec<_> = call.labels.iter().map(|(key, value)| (key.as_str(), value.as_str())).collect();
        let mut holders = Vec::new();
        view.group_holders(&call.namespace, &call.group, &call.action, &labels, &mut holders);
        let size = |node: NodeId| {
            let holder = holders.iter().find(|holder| holder.node == node);
            holder.map_or((0, 0), |holder| (u64::from(holder.devices), holder.capacity))
        };
        let devices: u64 = candidates.iter().map(|candidate| size(candidate.node).0).sum();
        steps.push(step("registry", true, format!("connected devices that match: {devices}")));
        let checked = join_all(candidates.iter().map(|candidate| self.check_holder(call, candidate))).await;
        let mut results = Vec::new();
        for (Candidate { node, .. }, (device_step, accepted)) in candidates.iter().zip(checked) {
            steps.push(group_holder_step(
                &self.cluster,
                *node,
                size(*node),
                self.router.link(*node).as_ref(),
            ));
            steps.extend(device_step);
            results.push((*node, accepted));
        }
        predict_group_call(&results)
            .inspect(|()| steps.push(step("delivery", true, choice(&view.zone_of(self.cluster.node())))))
    }

    /// Asks a candidate whether it would accept the call. There is no step if it is unreachable.
    async fn check_holder(
        &self,
        call: &Call,
        candidate: &Candidate,
    ) -> (Option<RouteStep>, Result<Start, Failure>) {
        if let Some(failure) = &candidate.unreachable {
            return (None, Err(failure.clone()));
        }
        let request = CheckDeliveryRequest {
            origin: self.cluster.node().0,
            epoch: candidate.epoch.unwrap_or_default().0,
            namespace: call.namespace.to_string(),
            group: call.group.to_string(),
            action: call.action.to_string(),
            labels: call.labels.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect(),
        };
        let response = if candidate.node == self.cluster.node() {
            Ok(check_delivery(&self.router, request))
        } else {
            let ask = |mut node: StatusClient, request| async move { node.check_delivery(request).await };
            self.others.query_node(candidate.node, request, ask).await
        };
        let failure = match response {
            Ok(CheckDeliveryResponse { failure: None, device_id, waits, .. }) => {
                let start = if waits { Start::AfterQueueing } else { Start::Immediately };
                return (Some(device_step(&device_id, start)), Ok(start));
            }
            Ok(CheckDeliveryResponse { failure: Some(failure), refusal, .. }) => {
                Failure::from_peer(failure, refusal)
            }
            Err(problem) => Failure::not_executed(Reason::HolderUnreachable, problem),
        };
        let failure = failure.on_node(convert::node_name(candidate.node, self.cluster.view()));
        (Some(failed("device", &failure)), Err(failure))
    }
}

/// What would happen to a call.
enum Verdict {
    /// A device would get it.
    Reaches,
    /// A `fallback` rule would reply.
    FallbackReplies,
    Fails(Failure),
}

/// Checks whether this node's sessions would accept a call.
pub(in crate::api::grpc) fn check_delivery(
    router: &Router<Registry>,
    request: CheckDeliveryRequest,
) -> CheckDeliveryResponse {
    let call = Call {
        namespace: request.namespace.into(),
        labels: request.labels.into_iter().map(|(key, value)| (key.into(), value.into())).collect(),
        ..Call::new(&request.group, &request.action, "")
    };
    let epoch = (request.epoch != 0).then_some(Epoch(request.epoch));
    match router.check_delivery(NodeId(request.origin), epoch, &call) {
        Ok((device_id, start)) => CheckDeliveryResponse {
            failure: None,
            refusal: None,
            device_id: device_id.into(),
            waits: start == Start::AfterQueueing,
        },
        Err(failure) => {
            let (failure, refusal) = failure.into_peer();
            CheckDeliveryResponse { failure: Some(failure), refusal, ..Default::default() }
        }
    }
}

/// Builds the call to explain. A missing group or action is taken from the named device, preferring
/// one that `caller` may invoke.
fn call_request(request: ExplainRouteRequest, device: Option<&DeviceView>, caller: &Identity) -> CallRequest {
    let (groups, actions) =
        device.map_or((&[][..], &[][..]), |it| (&it.profile.groups[..], &it.profile.actions[..]));
    let or_any_of = |given: String, known: &[CompactString]| {
        if given.is_empty() && !known.is_empty() { known.to_vec() } else { vec![CompactString::from(given)] }
    };
    let (groups, actions) = (or_any_of(request.group, groups), or_any_of(request.action, actions));
    let namespace = validate::namespace(&request.namespace);
    let mut pairs = groups.iter().flat_map(|group| actions.iter().map(move |action| (group, action)));
    let device = Some(request.device_id.as_str());
    let permitted =
        pairs.find(|(group, action)| caller.may_invoke(&CallScope { namespace, group, action, device }));
    let (group, action) = permitted.unwrap_or((&groups[0], &actions[0]));
    CallRequest {
        namespace: namespace.into(),
        group: group.clone(),
        action: action.clone(),
        device_id: request.device_id.into(),
        headers: Headers::new(String::new(), request.metadata),
        labels: request.labels,
        request_id: request.request_id.into(),
        ..CallRequest::default()
    }
}

fn admission_steps(run: &DryRun, caller: &Identity) -> Vec<RouteStep> {
    let mut what = format!("invoke {} on group {}", run.call.action, run.call.group);
    let on_group = CallScope { device: None, ..CallScope::of(&run.call) };
    if run.access.is_err() && caller.permitted_devices(&on_group).is_ok() {
        what += " for this device, which `invoke_devices` does not list";
    }
    let may = if run.access.is_ok() { "may" } else { "may not" };
    let mut steps = vec![step("access", run.access.is_ok(), format!("{} {may} {what}", caller.name))];
    steps.extend(run.limits.as_ref().err().map(|failure| failed("limits", failure)));
    let admitted = match run.steered_by() {
        Some(rule) => {
            format!("the rules admit the call, and the rule `{rule}` restricts the choice of devices")
        }
        None => "the rules admit the call".to_owned(),
    };
    steps.extend(run.policy.as_ref().map(|policy| check("policy", policy, admitted)));
    steps
}
