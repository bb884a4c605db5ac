//! The gRPC service that passes peers' Raft messages to openraft.

use std::pin::Pin;

use futures::{Stream, StreamExt};
use openraft::raft::{TransferLeaderError, TransferLeaderRequest};
use rollcall_proto::peer::{self, raft_service_server::RaftService};
use tonic::{Request, Response, Status, Streaming};

use super::{client::HEARTBEAT, heartbeat, peer_context::PeerContext, progress, snapshot_transfer, wire};
use crate::{
    faults::{self, Failpoint},
    health::Impairment,
    model::ids::NodeId,
    raft::{consensus::Consensus, log::entry_codec::EntryCodecError},
};

/// Implements `rollcall.peer.v1.RaftService`.
pub(super) struct RaftServer {
    pub(super) context: PeerContext,
}

impl RaftServer {
    /// Checks that a request comes from a current member, is addressed to this node, and that this
    /// node may participate in Raft. Returns the Raft handle and the sender's id.
    #[allow(clippy::result_large_err)]
    fn accept<T>(&self, request: &Request<T>) -> Result<(Consensus, NodeId), Status> {
        if faults::is_on(Failpoint::RaftCut) {
            return Err(Status::unavailable("cut off by fault injection"));
        }
        let consensus = self.context.consensus()?;
        let source = consensus.member_id().check_headers(request.metadata())?;
        self.context.refuse_removed(source)?;
        self.context.refuse_unless_checked()?;
        if self.context.inner.health.is_data_lost() {
            return Err(Status::unavailable(Impairment::DataLost.to_string()));
        }
        Ok((consensus, source))
    }
}

#[tonic::async_trait]
impl RaftService for RaftServer {
    async fn vote(
        &self,
        request: Request<peer::VoteRequest>,
    ) -> Result<Response<peer::VoteResponse>, Status> {
        let (consensus, candidate) = self.accept(&request)?;
        let request = wire::vote_request_from_proto(request.into_inner(), consensus.metrics().vote)
            .map_err(malformed)?;
        let is_handed_over = request.leadership_transfer_from.is_some();
        let response = consensus.raft.vote(request).await.map_err(stopped)?;
        if is_handed_over && response.vote_granted {
            tracing::info!(%candidate, "voted for the successor that the leader chose");
        }
        Ok(Response::new(wire::vote_response_to_proto(&response)))
    }

    async fn pre_vote(
        &self,
        request: Request<peer::PreVoteRequest>,
    ) -> Result<Response<peer::PreVoteResponse>, Status> {
        let (consensus, _) = self.accept(&request)?;
        if self.context.inner.health.delays_elections() {
            return Err(Status::unavailable("elections are delayed because the disk is slow"));
        }
        let request = request.into_inner().request.ok_or(EntryCodecError::Missing("request"));
        let request = wire::vote_request_from_proto(request.map_err(malformed)?, consensus.metrics().vote)
            .map_err(malformed)?;
        let response = consensus.raft.pre_vote(request).await.map_err(stopped)?;
        Ok(Response::new(peer::PreVoteResponse { response: Some(wire::vote_response_to_proto(&response)) }))
    }

    type AppendStream = Pin<Box<dyn Stream<Item = Result<peer::AppendResponse, Status>> + Send>>;

    async fn append(
        &self,
        request: Request<Streaming<peer::AppendRequest>>,
    ) -> Result<Response<Self::AppendStream>, Status> {
        let (consensus, source) = self.accept(&request)?;
        let health = self.context.inner.health.clone();
        let is_heartbeat = request.metadata().contains_key(HEARTBEAT);
        // If the stream fails, the leader opens a new one and probes for where to resume.
        let state = (request.into_inner(), health.clone());
        let requests = futures::stream::unfold(state, move |(mut requests, health)| async move {
            let request = progress::receive_append(&health, requests.message()).await;
            if faults::is_on(Failpoint::RaftCut) || health.is_data_lost() {
                return None;
            }
            let request =
                request.inspect_err(|error| tracing::debug!(%source, %error, "append stream failed"));
            let request = wire::append_request_from_proto(request.ok()??);
            let request = request.inspect_err(|error| tracing::error!(%source, %error, "malformed append"));
            health.record_leader_contact();
            Some((request.ok()?, (requests, health)))
        });
        let responses = if is_heartbeat {
            let respond = move |request| heartbeat::respond(consensus.clone(), health.clone(), request);
            requests.filter_map(respond).boxed()
        } else {
            consensus.raft.stream_append(requests).boxed()
        };
        let responses = responses.map(|result| match result {
            Ok(result) => Ok(wire::append_result_to_proto(&result)),
            Err(fatal) => Err(stopped(fatal)),
        });
        Ok(Response::new(Box::pin(responses)))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<peer::InstallSnapshotRequest>>,
    ) -> Result<Response<peer::InstallSnapshotResponse>, Status> {
        let (consensus, source) = self.accept(&request)?;
        tracing::info!(%source, "receiving a snapshot");
        let _receiving = self.context.inner.health.receiving_snapshot();
        let (vote, snapshot) =
            snapshot_transfer::receive(request.into_inner(), &self.context.snapshots()).await?;
        let vote = consensus.raft.install_full_snapshot(vote, snapshot).await.map_err(stopped)?.vote;
        Ok(Response::new(peer::InstallSnapshotResponse { vote: Some(wire::vote_to_proto(&vote)) }))
    }

    async fn transfer_leader(
        &self,
        request: Request<peer::TransferLeaderRequest>,
    ) -> Result<Response<peer::TransferLeaderResponse>, Status> {
        let (consensus, leader) = self.accept(&request)?;
        let request = request.into_inner();
        let to = request.to_node_id;
        let transfer = TransferLeaderRequest::new(
            wire::vote_from_proto(request.from_leader).map_err(malformed)?,
            request.to_node_id,
            request.last_log_id.map(wire::log_id_from_proto),
        );
        let accepted = consensus.raft.handle_transfer_leader(transfer).await.map_err(stopped)?;
        // Every voter receives this request, so that all can vote for the successor immediately.
        // Only the successor logs it.
        if to == consensus.member_id().node.0 {
            match &accepted {
                Ok(()) => tracing::info!(%leader, "taking over leadership"),
                // The leader repeats its request, so a copy can arrive after the election has begun.
                Err(TransferLeaderError::VoteChanged { .. }) => {
                    tracing::debug!(%leader, "ignoring an outdated leadership transfer")
                }
                Err(error) => tracing::info!(%leader, ?error, "cannot take over leadership"),
            }
        }
        Ok(Response::new(peer::TransferLeaderResponse { accepted: accepted.is_ok() }))
    }
}

fn malformed(error: EntryCodecError) -> Status {
    Status::invalid_argument(error.to_string())
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("consensus has stopped: {error}"))
}
