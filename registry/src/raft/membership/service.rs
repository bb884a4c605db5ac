//! The gRPC service for bootstrapping and joining, and for requests forwarded to the leader.

use rollcall_proto::peer::{
    self, beat_response, join_response, membership_service_server::MembershipService, propose_response,
    read_index_response,
};
use tonic::{Request, Response, Status};

use super::{changes::MembershipChangeError, rollback_check, wire};
use crate::{
    codec,
    commands::{AdmitNode, Command, SetAdmission},
    faults::{self, Failpoint},
    leases::table::LeaseRenewal,
    limits::PROBE_PADDING_BYTES,
    membership::{admission::is_new_pod, change::MembershipChange, founding::founding_from_proto},
    model::{
        feature_level::FeatureLevel,
        ids::{Incarnation, NodeId, StorageId},
        refusal::CommandRefusal,
        response::Response as Applied,
    },
    raft::{
        consensus::LeaderError, leader::client::LeaderClient, log::logged_command::LoggedCommand,
        network::peer_context::PeerContext, type_config::Member,
    },
};

/// Implements `rollcall.peer.v1.MembershipService`.
pub(crate) struct MembershipServer {
    pub(crate) context: PeerContext,
}

impl MembershipServer {
    /// Checks that a request comes from a current member and is addressed to this node. Returns the
    /// leader client and the sender's id.
    #[allow(clippy::result_large_err)]
    fn accept<T>(&self, request: &Request<T>) -> Result<(LeaderClient, NodeId), Status> {
        let leader = self.context.leader()?;
        let source = leader.consensus.member_id().check_headers(request.metadata())?;
        self.context.refuse_removed(source)?;
        leader.health.with_peers(|peers, now| peers.requested(source, now));
        Ok((leader, source))
    }
}

#[tonic::async_trait]
impl MembershipService for MembershipServer {
    async fn describe(
        &self,
        _request: Request<peer::DescribeRequest>,
    ) -> Result<Response<peer::DescribeResponse>, Status> {
        let me = self.context.offer().ok_or_else(|| Status::unavailable("this node is stopping"))?;
        let (cluster_id, node_id) = match me.member_of {
            Some((cluster, node)) => (cluster.to_bytes().to_vec(), node.0),
            None => (Vec::new(), 0),
        };
        Ok(Response::new(peer::DescribeResponse {
            name: me.name,
            storage_id: me.storage.to_bytes().to_vec().into(),
            founded: node_id != 0,
            cluster_id: cluster_id.into(),
            node_id,
            consented_to: me.consented_to.unwrap_or_default(),
            addresses: Some(codec::addresses_to_proto(&me.addresses)),
            feature_level: me.feature_level.0,
            members: self.context.inner.view.peer_addresses().collect(),
        }))
    }

    async fn consent(
        &self,
        request: Request<peer::ConsentRequest>,
    ) -> Result<Response<peer::ConsentResponse>, Status> {
        let founding = request.into_inner().founding.and_then(founding_from_proto);
        let founding =
            founding.ok_or_else(|| Status::invalid_argument("the founding proposal is malformed"))?;
        let reason = self.context.consent(&founding).await.err();
        Ok(Response::new(peer::ConsentResponse {
            consented: reason.is_none(),
            reason: reason.unwrap_or_default(),
        }))
    }

    async fn join(
        &self,
        request: Request<peer::JoinRequest>,
    ) -> Result<Response<peer::JoinResponse>, Status> {
        let request = request.into_inner();
        let storage = StorageId::from_bytes(&request.storage_id);
        let admit = AdmitNode {
            name: request.name.as_str().into(),
            storage: storage.ok_or_else(|| Status::invalid_argument("the storage id is malformed"))?,
            addresses: codec::addresses_from_proto(request.addresses),
            feature_level: FeatureLevel(request.feature_level),
        };
        let leader = self.context.leader()?;
        let result = match admit_node(&leader, admit, request.ephemeral, request.was_member).await {
            Ok(result) => result,
            Err(MembershipChangeError::Leader(LeaderError::NotLeader(leader))) => {
                let view = leader.and_then(|leader| self.context.inner.view.node(leader));
                join_response::Result::LeaderAddr(
                    view.map_or_else(String::new, |it| it.addresses.peer.clone()),
                )
            }
            Err(error) => return Err(Status::unavailable(error.to_string())),
        };
        Ok(Response::new(peer::JoinResponse { result: Some(result) }))
    }

    async fn propose(
        &self,
        request: Request<peer::ProposeRequest>,
    ) -> Result<Response<peer::ProposeResponse>, Status> {
        let (leader, _) = self.accept(&request)?;
        let request = request.into_inner();
        let command = match request.command {
            Some(command) => codec::command_from_proto(command).map(LoggedCommand::from).map_err(Into::into),
            None => LoggedCommand::read(request.encoded),
        };
        let command = command.map_err(|error| Status::invalid_argument(error.to_string()))?;
        let result = match leader.consensus.write(command).await {
            Ok((_, Applied::Refused(CommandRefusal::Record(rejection)))) => {
                propose_response::Result::RecordRefused(wire::record_refusal_to_proto(rejection))
            }
            Ok((_, Applied::Refused(rejection))) => propose_response::Result::Rejected(rejection.to_string()),
            Ok((index, _)) => propose_response::Result::Index(index.0),
            Err(LeaderError::TooLarge(large)) => propose_response::Result::TooLarge(peer::EntryTooLarge {
                bytes: large.bytes as u64,
                limit: large.limit as u64,
            }),
            Err(error) => propose_response::Result::LeaderId(other_leader(error)?),
        };
        Ok(Response::new(peer::ProposeResponse { result: Some(result) }))
    }

    async fn beat(
        &self,
        request: Request<peer::BeatRequest>,
    ) -> Result<Response<peer::BeatResponse>, Status> {
        let (leader, _) = self.accept(&request)?;
        let heartbeat = request.into_inner();
        let node = NodeId(heartbeat.node_id);
        leader.membership.on_heartbeat(node, heartbeat.never_votes);
        let result = match leader.lessor.renew(node, Incarnation(heartbeat.incarnation)).await {
            Some(LeaseRenewal::Granted(ttl)) => {
                let ttl =
                    ttl.try_into().map_err(|_| Status::internal("the lease duration is out of range"))?;
                beat_response::Result::Granted(ttl)
            }
            Some(LeaseRenewal::Lapsed) => beat_response::Result::Lapsed(true),
            None => beat_response::Result::LeaderId(leader.consensus.leader().map_or(0, |leader| leader.0)),
        };
        Ok(Response::new(peer::BeatResponse { result: Some(result) }))
    }

    async fn read_index(
        &self,
        request: Request<peer::ReadIndexRequest>,
    ) -> Result<Response<peer::ReadIndexResponse>, Status> {
        let (leader, _) = self.accept(&request)?;
        let result = match leader.consensus.read_index().await {
            Ok(index) => read_index_response::Result::Index(index.0),
            Err(error) => read_index_response::Result::LeaderId(other_leader(error)?),
        };
        Ok(Response::new(peer::ReadIndexResponse { result: Some(result) }))
    }

    async fn change_membership(
        &self,
        request: Request<peer::ChangeMembershipRequest>,
    ) -> Result<Response<peer::ChangeMembershipResponse>, Status> {
        let (leader, _) = self.accept(&request)?;
        let change = wire::change_from_proto(request.into_inner());
        let change = change
            .ok_or_else(|| Status::unimplemented("the leader does not support this membership change"))?;
        let outcome = leader.membership.change(change).await;
        wire::changed_to_proto(outcome).map(Response::new).map_err(Status::unavailable)
    }

    async fn compare(
        &self,
        request: Request<peer::CompareRequest>,
    ) -> Result<Response<peer::CompareResponse>, Status> {
        let (leader, source) = self.accept(&request)?;
        let result = rollback_check::compare(source, request.get_ref(), &leader.view, &leader.consensus);
        Ok(Response::new(peer::CompareResponse { result: Some(result) }))
    }

    async fn probe(
        &self,
        request: Request<peer::ProbeRequest>,
    ) -> Result<Response<peer::ProbeResponse>, Status> {
        if faults::is_on(Failpoint::RaftCut) {
            return Err(Status::unavailable("cut off by fault injection"));
        }
        let (leader, _) = self.accept(&request)?;
        let report = wire::report_to_proto(&leader.health.report());
        let mut padding = request.into_inner().padding;
        padding.truncate(PROBE_PADDING_BYTES);
        Ok(Response::new(peer::ProbeResponse { padding, ..report }))
    }
}

/// Assigns an id to a joining node and adds it as a learner. Idempotent.
async fn admit_node(
    leader: &LeaderClient,
    admit: AdmitNode,
    is_ephemeral: bool,
    was_member: bool,
) -> Result<join_response::Result, MembershipChangeError> {
    // `AdmitNode` checks this too, but a waiting node must not add a log entry with each request.
    if leader.view.admissions().is_removed(&admit.name) && leader.view.node_by_name(&admit.name).is_none() {
        let name = admit.name.to_string();
        if !is_new_pod(&admit.addresses.peer, was_member) {
            return Ok(join_response::Result::Wait(CommandRefusal::Removed(name).to_string()));
        }
        leader.consensus.write(Command::SetAdmission(SetAdmission { name, removed: false })).await?;
    }
    if let Some(wait) = remove_predecessor(leader, &admit, is_ephemeral).await? {
        return Ok(join_response::Result::Wait(wait));
    }
    let consensus = &leader.consensus;
    let member = Member { name: admit.name.to_string(), peer_addr: admit.addresses.peer.clone() };
    // Check this first, so that no id is assigned to a node that cannot become a member.
    if let Err(large) = consensus.check_new_member(&member) {
        return Ok(join_response::Result::Refused(large.to_string()));
    }
    let response = match consensus.write(Command::AdmitNode(admit)).await {
        Err(LeaderError::TooLarge(large)) => return Ok(join_response::Result::Refused(large.to_string())),
        written => written?.1,
    };
    Ok(match response {
        Applied::Admitted(node) => {
            consensus.add_learner(node, member).await?;
            let cluster_id = consensus.member_id().cluster.to_bytes().to_vec().into();
            join_response::Result::Admitted(peer::Admitted { cluster_id, node_id: node.0 })
        }
        Applied::Refused(removed @ CommandRefusal::Removed(_)) => {
            join_response::Result::Wait(removed.to_string())
        }
        Applied::Refused(rejection) => join_response::Result::Refused(rejection.to_string()),
        other => join_response::Result::Refused(format!("unexpected response to the join request: {other}")),
    })
}

/// Removes a learner that is down when a node with the same name but a different data directory
/// joins. Returns a reason to wait if the old node is still up.
///
/// A voter is removed in this way only if the joining node has ephemeral storage. Otherwise the
/// cluster relies on the voter's disk, and only an operator may declare it lost.
async fn remove_predecessor(
    leader: &LeaderClient,
    admit: &AdmitNode,
    is_ephemeral: bool,
) -> Result<Option<String>, MembershipChangeError> {
    let previous = leader.view.node_by_name(&admit.name).filter(|node| node.storage != admit.storage);
    let Some(previous) = previous.filter(|node| is_ephemeral || leader.consensus.is_learner(node.id)) else {
        return Ok(None);
    };
    if previous.up {
        let name = &previous.name;
        return Ok(Some(format!(
            "{name} is up with a different data directory; it can be replaced once it is down"
        )));
    }
    tracing::info!(node = %previous.id, name = %previous.name, "replacing a member that has returned with a new data directory");
    leader.membership.change(MembershipChange::Forget(previous.name.to_string())).await?;
    Ok(None)
}

/// Returns the id of the leader to redirect the sender to, or 0 if it is unknown. Other errors
/// become a `Status`.
#[allow(clippy::result_large_err)]
fn other_leader(error: LeaderError) -> Result<u64, Status> {
    match error {
        LeaderError::NotLeader(leader) => Ok(leader.map_or(0, |leader| leader.0)),
        LeaderError::TooLarge(_) => Err(Status::invalid_argument(error.to_string())),
        LeaderError::AboveLevel { .. } => Err(Status::failed_precondition(error.to_string())),
        LeaderError::Unknown(_) | LeaderError::Stopped(_) => Err(Status::unavailable(error.to_string())),
    }
}
