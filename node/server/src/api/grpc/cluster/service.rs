//! The request handlers of `rollcall.v1.ClusterService`.

use std::sync::Arc;

use rollcall_proto::api::{
    AdmitNodeRequest, AdmitNodeResponse, CreateTokenRequest, CreateTokenResponse, DemoteNodeRequest,
    DemoteNodeResponse, DrainNodeRequest, ExamineNodeRequest, ExamineNodeResponse, GetAccessRulesRequest,
    GetAccessRulesResponse, GetActivityRequest, GetActivityResponse, GetClusterRequest, GetClusterResponse,
    ListNodesRequest, ListNodesResponse, ListTokensRequest, ListTokensResponse, Node, NodeRole, NodeState,
    PromoteNodeRequest, PromoteNodeResponse, RebalanceNodeRequest, RebalanceNodeResponse, RemoveNodeRequest,
    RemoveNodeResponse, RevokeTokenRequest, RevokeTokenResponse, RotateTokenRequest, RotateTokenResponse,
    SaveSnapshotRequest, SetAccessRulesRequest, SetAccessRulesResponse, SetLogFilterRequest,
    SetLogFilterResponse, TransferLeadershipRequest, TransferLeadershipResponse, WhoAmIRequest,
    WhoAmIResponse, cluster_service_server::ClusterService,
};
use rollcall_registry::{
    ClusterStatus, MembershipChange, MembershipError, Registrar, Registry, clock::wall_clock,
    model::node::Promotion, view::NodeView,
};
use rollcall_router::Router;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tonic::{Request, Response, Status};

use super::{
    access_rules, activity, admissions,
    drain_node::{self, Drain, DrainStart},
    examine_node, rebalance_node, save_snapshot, tokens, who_am_i,
};
use crate::{
    access::{AccessControl, SessionCredential, TokenChange, audit},
    api::{
        error::Refusal,
        grpc::{
            Enforcement, consistency::cluster_id, convert, page::Page, peer::other_nodes::OtherNodes,
            registry::route_explanation::check_addressed_node,
        },
    },
    calls::InvalidField,
    config::Settings,
    health::{DrainControl, Readiness, tolerance::failure_tolerance},
    logging,
    telemetry::CallStats,
};

/// Implements `rollcall.v1.ClusterService`.
#[derive(Clone)]
pub struct ClusterApi {
    pub access: AccessControl,
    pub cluster: Registry,
    pub router: Router<Registry>,
    pub calls: CallStats,
    pub readiness: watch::Receiver<Readiness>,
    pub drain_control: DrainControl,
    /// Cancelled once this node has drained.
    pub drained: CancellationToken,
    pub settings: Arc<Settings>,
    /// Queries the other nodes for data that is not replicated.
    pub others: OtherNodes,
}

impl ClusterApi {
    pub(crate) fn enforcement(&self) -> Enforcement {
        Enforcement {
            cluster: self.cluster.clone(),
            others: self.others.clone(),
            access: self.access.clone(),
        }
    }

    /// Changes the membership, and returns the node's ID and the log index of the change.
    async fn change(&self, change: MembershipChange) -> Result<(u64, u64), Refusal> {
        let changed = self.cluster.change_membership(&change).await?;
        Ok((changed.node.0, changed.index.0))
    }

    pub(crate) fn status(&self) -> GetClusterResponse {
        let status = self.cluster.status();
        let view = self.cluster.view();
        let counts = view.counts();
        let readiness = self.readiness.borrow().clone();
        GetClusterResponse {
            cluster_id: cluster_id(&self.cluster),
            node: status.name.clone(),
            leader: status.leader.map(|leader| convert::node_name(leader, view)).unwrap_or_default(),
            term: status.term,
            applied_index: status.applied.0,
            last_log_index: status.last_log.0,
            voters: count(status.voters.len()),
            learners: count(status.learners.len()),
            failure_tolerance: count(failure_tolerance(&status, view)),
            devices: counts.devices,
            sessions: counts.sessions,
            has_quorum: status.has_quorum,
            ready: readiness.is_ready(),
            readiness: readiness.to_string(),
            clock: Some(wall_clock().into()),
            feature_level: status.feature_level.0,
            stop_requested: self.drain_control.is_requested(),
        }
    }

    /// Runs this node's self-checks.
    pub(crate) async fn examine(&self) -> Result<ExamineNodeResponse, Status> {
        let readiness = self.readiness.borrow().clone();
        let enforcement = self.enforcement();
        let (examined, nodes_with_other_rules) = tokio::join!(
            examine_node::examine(
                &self.cluster,
                &self.router,
                &self.calls,
                &self.access,
                &self.settings,
                readiness
            ),
            enforcement.nodes_with_other_rules(),
        );
        Ok(ExamineNodeResponse { nodes_with_other_rules, ..examined? })
    }

    pub(crate) fn show(&self, node: &NodeView, status: &ClusterStatus) -> Node {
        let role = if status.leader == Some(node.id) {
            NodeRole::Leader
        } else if status.voters.contains(&node.id) {
            NodeRole::Voter
        } else {
            NodeRole::Learner
        };
        let state = match (node.up, node.draining) {
            (true, false) => NodeState::Up,
            (true, true) => NodeState::Draining,
            (false, _) => NodeState::Down,
        };
        Node {
            name: node.name.to_string(),
            node_id: node.id.0,
            role: role as i32,
            state: state as i32,
            peer_addr: node.addresses.peer.clone(),
            api_addr: node.addresses.api.clone(),
            device_addr: node.addresses.device.clone(),
            http_addr: node.addresses.http.clone(),
            incarnation: node.incarnation.0,
            sessions: self.cluster.view().sessions_of(node.id),
            version: node.version.to_string(),
            feature_level: node.feature_level.0,
            vote_withheld: Some(node.promotion == Promotion::Manual),
            zone: self.cluster.view().zone_of(node.id).into(),
        }
    }
}

#[tonic::async_trait]
impl ClusterService for ClusterApi {
    async fn get_cluster(
        &self,
        _request: Request<GetClusterRequest>,
    ) -> Result<Response<GetClusterResponse>, Status> {
        Ok(Response::new(self.status()))
    }

    async fn list_nodes(
        &self,
        request: Request<ListNodesRequest>,
    ) -> Result<Response<ListNodesResponse>, Status> {
        let request = request.into_inner();
        let page = Page::read(request.page_size, &request.page_token, &["nodes"])?;
        let view = self.cluster.view();
        let index = view.applied_index();
        let after = |node: &NodeView| page.after.as_deref().is_none_or(|after| node.name.as_str() > after);
        let nodes: Vec<_> = view.nodes().into_iter().filter(|node| after(node)).take(page.limit()).collect();
        let status = self.cluster.status();
        let (nodes, next_page_token) =
            page.fill(&nodes, |node| node.name.as_str(), |node| self.show(node, &status));
        let names = |removed: bool| -> Vec<String> {
            let admissions = view.admissions();
            let entries = admissions.all().iter().filter(|entry| entry.removed == removed);
            entries
                .filter(|entry| view.node_by_name(&entry.name).is_none())
                .map(|entry| entry.name.clone())
                .collect()
        };
        Ok(Response::new(ListNodesResponse {
            admitted: names(false),
            removed: names(true),
            nodes,
            next_page_token,
            index: index.0,
            cluster_id: cluster_id(&self.cluster),
        }))
    }

    async fn get_activity(
        &self,
        request: Request<GetActivityRequest>,
    ) -> Result<Response<GetActivityResponse>, Status> {
        let intervals = request.into_inner().intervals;
        Ok(Response::new(activity::gather(&self.cluster, &self.router, &self.others, intervals).await))
    }

    async fn who_am_i(&self, request: Request<WhoAmIRequest>) -> Result<Response<WhoAmIResponse>, Status> {
        Ok(Response::new(who_am_i::answer(&self.cluster, request.extensions())))
    }

    type SaveSnapshotStream = save_snapshot::Parts;

    async fn save_snapshot(
        &self,
        request: Request<SaveSnapshotRequest>,
    ) -> Result<Response<Self::SaveSnapshotStream>, Status> {
        Ok(Response::new(save_snapshot::open(&self.cluster, &self.settings, &request.into_inner()).await?))
    }

    async fn admit_node(
        &self,
        request: Request<AdmitNodeRequest>,
    ) -> Result<Response<AdmitNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let index = admissions::admit(&self.cluster, named(request.into_inner().name)?).await?;
        Ok(Response::new(AdmitNodeResponse { index: index.0, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn remove_node(
        &self,
        request: Request<RemoveNodeRequest>,
    ) -> Result<Response<RemoveNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let name = named(request.into_inner().name)?;
        let (node_id, index) = match self
            .cluster
            .change_membership(&MembershipChange::Remove(name.clone()))
            .await
        {
            Ok(changed) => (changed.node.0, changed.index.0),
            Err(
                error @ MembershipError::Refused { refusal: rollcall_registry::Refusal::UnknownNode, .. },
            ) => (0, admissions::withdraw(&self.cluster, name).await?.ok_or_else(|| Refusal::from(error))?.0),
            Err(error) => return Err(Refusal::from(error).into()),
        };
        Ok(Response::new(RemoveNodeResponse { node_id, index, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn promote_node(
        &self,
        request: Request<PromoteNodeRequest>,
    ) -> Result<Response<PromoteNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let name = named(request.into_inner().name)?;
        let (node_id, index) = self.change(MembershipChange::Promote(name)).await?;
        Ok(Response::new(PromoteNodeResponse { node_id, index, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn demote_node(
        &self,
        request: Request<DemoteNodeRequest>,
    ) -> Result<Response<DemoteNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let name = named(request.into_inner().name)?;
        let (node_id, index) = self.change(MembershipChange::Demote(name)).await?;
        Ok(Response::new(DemoteNodeResponse { node_id, index, cluster_id: cluster_id(&self.cluster) }))
    }

    async fn transfer_leadership(
        &self,
        request: Request<TransferLeadershipRequest>,
    ) -> Result<Response<TransferLeadershipResponse>, Status> {
        about_node(&request, &request.get_ref().to);
        let to = Some(request.into_inner().to).filter(|to| !to.is_empty());
        let change = MembershipChange::TransferLeadership(to);
        let changed = self.cluster.change_membership(&change).await.map_err(Refusal::from)?;
        let name = |node| convert::node_name(node, self.cluster.view());
        Ok(Response::new(TransferLeadershipResponse {
            from: changed.former_leader.map(name).unwrap_or_default(),
            to: name(changed.node),
            term: changed.term,
        }))
    }

    type DrainNodeStream = drain_node::Steps;

    async fn drain_node(
        &self,
        request: Request<DrainNodeRequest>,
    ) -> Result<Response<Self::DrainNodeStream>, Status> {
        about_node(&request, &request.get_ref().name);
        let request = request.into_inner();
        check_addressed_node(&self.cluster, &request.name)?;
        let drain = Drain {
            cluster: self.cluster.clone(),
            router: self.router.clone(),
            drain_control: self.drain_control.clone(),
            drained: self.drained.clone(),
        };
        let when = if request.now { DrainStart::Now } else { DrainStart::InTurn };
        Ok(Response::new(drain_node::begin(drain, when)))
    }

    async fn rebalance_node(
        &self,
        request: Request<RebalanceNodeRequest>,
    ) -> Result<Response<RebalanceNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let request = request.into_inner();
        check_addressed_node(&self.cluster, &request.name)?;
        Ok(Response::new(rebalance_node::rebalance(&self.cluster, &self.router, &request)))
    }

    async fn examine_node(
        &self,
        request: Request<ExamineNodeRequest>,
    ) -> Result<Response<ExamineNodeResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        check_addressed_node(&self.cluster, &request.into_inner().name)?;
        Ok(Response::new(self.examine().await?))
    }

    async fn set_log_filter(
        &self,
        request: Request<SetLogFilterRequest>,
    ) -> Result<Response<SetLogFilterResponse>, Status> {
        about_node(&request, &request.get_ref().name);
        let request = request.into_inner();
        check_addressed_node(&self.cluster, &request.name)?;
        let former = logging::filter();
        if !request.filter.is_empty() {
            logging::set_filter(&request.filter)
                .map_err(|error| InvalidField::new("filter", error.to_string()))?;
            tracing::info!(
                former,
                filter = request.filter,
                "changed the log filter at an operator's request"
            );
        }
        let filter = logging::filter();
        Ok(Response::new(SetLogFilterResponse { node: self.cluster.status().name, former, filter }))
    }

    async fn get_access_rules(
        &self,
        _: Request<GetAccessRulesRequest>,
    ) -> Result<Response<GetAccessRulesResponse>, Status> {
        Ok(Response::new(access_rules::get(&self.cluster)))
    }

    async fn set_access_rules(
        &self,
        request: Request<SetAccessRulesRequest>,
    ) -> Result<Response<SetAccessRulesResponse>, Status> {
        let bytes = request.get_ref().text.len();
        audit::about(request.extensions(), || format!("rules of {bytes} bytes"));
        let credential = request.extensions().get::<SessionCredential>().cloned();
        let set = access_rules::set(&self.enforcement(), credential, request.into_inner()).await?;
        Ok(Response::new(set))
    }

    async fn list_tokens(
        &self,
        _: Request<ListTokensRequest>,
    ) -> Result<Response<ListTokensResponse>, Status> {
        Ok(Response::new(ListTokensResponse { tokens: self.access.tokens(wall_clock()) }))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let name = request.name.clone();
        let change = tokens::creation(request)?;
        let (token, down_nodes) = tokens::change(&self.enforcement(), &extensions, &name, change).await?;
        Ok(Response::new(CreateTokenResponse { token, down_nodes }))
    }

    async fn rotate_token(
        &self,
        request: Request<RotateTokenRequest>,
    ) -> Result<Response<RotateTokenResponse>, Status> {
        let (_, extensions, request) = request.into_parts();
        let name = request.name.clone();
        let change = tokens::rotation(request)?;
        let (token, down_nodes) = tokens::change(&self.enforcement(), &extensions, &name, change).await?;
        Ok(Response::new(RotateTokenResponse { token, down_nodes }))
    }

    async fn revoke_token(
        &self,
        request: Request<RevokeTokenRequest>,
    ) -> Result<Response<RevokeTokenResponse>, Status> {
        let (_, extensions, RevokeTokenRequest { name }) = request.into_parts();
        let (token, down_nodes) =
            tokens::change(&self.enforcement(), &extensions, &name, TokenChange::Revoke).await?;
        Ok(Response::new(RevokeTokenResponse { token, down_nodes }))
    }
}

/// Records the node `name` as the target of the request in the audit log.
fn about_node<T>(request: &Request<T>, name: &str) {
    audit::about(request.extensions(), || format!("node {name}"));
}

fn named(name: String) -> Result<String, InvalidField> {
    if name.is_empty() { Err(InvalidField::new("name", "is required")) } else { Ok(name) }
}

fn count(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}
