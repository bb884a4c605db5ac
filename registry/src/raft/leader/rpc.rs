//! The gRPC calls with which [`LeaderClient`] forwards requests to a peer.

use rollcall_proto::peer::{
    self, beat_response, compare_response, membership_service_client::MembershipServiceClient,
    propose_response, read_index_response,
};
use tonic::{Request, Status};

use super::client::{LeaderClient, ProposalResult};
use crate::{
    health::peers::Report,
    leases::table::LeaseRenewal,
    limits::{PEER_MESSAGE_BYTES, PROBE_PADDING_BYTES, PROBE_PADDING_MIN_BYTES},
    membership::change::{MembershipChange, MembershipChanged},
    model::ids::{Incarnation, LogIndex, NodeId},
    raft::{
        consensus::LeaderError,
        log::{
            entry_size::{self, TooLarge},
            logged_command::LoggedCommand,
        },
        membership::{changes::MembershipChangeError, wire},
        network::{
            channels::Purpose,
            peer_channel::{PeerChannel, was_never_sent},
        },
    },
};

/// The message used when a newer leader sends a refusal that this version cannot decode.
const UNKNOWN_REFUSAL: &str = "the leader rejected the change for a reason unknown to this version";

impl LeaderClient {
    pub(super) async fn propose_at(
        &self,
        leader: NodeId,
        command: &LoggedCommand,
    ) -> Result<ProposalResult, LeaderError> {
        // Check the size before sending, because peer messages have a size limit too.
        entry_size::check(command)?;
        let request = peer::ProposeRequest { command: None, encoded: command.bytes().clone() };
        let response = self.client(leader)?.propose(self.request(leader, request)).await;
        let response = response.map_err(|status| match was_never_sent(&status) {
            true => LeaderError::NotLeader(None),
            false => self.unknown(&status),
        })?;
        match response.into_inner().result {
            Some(propose_response::Result::Index(index)) => Ok(ProposalResult::Committed(LogIndex(index))),
            Some(propose_response::Result::Rejected(reason)) => Ok(ProposalResult::Rejected(reason)),
            Some(propose_response::Result::LeaderId(other)) => Err(not_leader(other)),
            Some(propose_response::Result::TooLarge(large)) => Err(TooLarge {
                bytes: usize::try_from(large.bytes).unwrap_or(usize::MAX),
                limit: usize::try_from(large.limit).unwrap_or(usize::MAX),
            }
            .into()),
            Some(propose_response::Result::RecordRefused(refusal)) => {
                let rejection = wire::record_refusal_from_proto(&refusal);
                Ok(rejection.map_or_else(
                    || ProposalResult::Rejected(UNKNOWN_REFUSAL.to_owned()),
                    ProposalResult::RecordRejected,
                ))
            }
            None => Err(empty_response()),
        }
    }

    pub(super) async fn renew_lease_at(
        &self,
        leader: NodeId,
        node: NodeId,
        incarnation: Incarnation,
    ) -> Result<Option<LeaseRenewal>, LeaderError> {
        let (node_id, never_votes) = (node.0, self.never_votes);
        let request = peer::BeatRequest { node_id, incarnation: incarnation.0, never_votes };
        let response = self.urgent_client(leader)?.beat(self.request(leader, request)).await;
        Ok(match response.map_err(|status| self.unknown(&status))?.into_inner().result {
            Some(beat_response::Result::Granted(ttl)) => ttl.try_into().ok().map(LeaseRenewal::Granted),
            Some(beat_response::Result::Lapsed(_)) => Some(LeaseRenewal::Lapsed),
            Some(beat_response::Result::LeaderId(other)) if other != leader.0 => {
                return Err(not_leader(other));
            }
            Some(beat_response::Result::LeaderId(_)) | None => None,
        })
    }

    pub(super) async fn read_index_at(&self, leader: NodeId) -> Result<LogIndex, LeaderError> {
        let request = self.request(leader, peer::ReadIndexRequest {});
        let response = self.client(leader)?.read_index(request).await;
        match response.map_err(|status| self.unknown(&status))?.into_inner().result {
            Some(read_index_response::Result::Index(index)) => Ok(LogIndex(index)),
            Some(read_index_response::Result::LeaderId(other)) => Err(not_leader(other)),
            None => Err(empty_response()),
        }
    }

    pub(super) async fn change_membership_at(
        &self,
        leader: NodeId,
        change: &MembershipChange,
    ) -> Result<MembershipChanged, MembershipChangeError> {
        let request = self.request(leader, wire::change_to_proto(change));
        let response = self.client(leader)?.change_membership(request).await;
        let response = response.map_err(|status| self.unknown(&status))?;
        wire::changed_from_proto(response.into_inner())
    }

    /// Asks a peer, which does not have to be the leader, to run the rollback check on this node's
    /// disk state.
    pub(crate) async fn compare_at(
        &self,
        peer: NodeId,
        address: &str,
        claim: peer::CompareRequest,
    ) -> Result<compare_response::Result, LeaderError> {
        let response =
            self.client_at(peer, address, Purpose::Leader)?.compare(self.request(peer, claim)).await;
        let response = response.map_err(|status| self.unknown(&status))?;
        response.into_inner().result.ok_or_else(empty_response)
    }

    pub(crate) async fn probe_at(&self, node: NodeId) -> Result<Report, LeaderError> {
        let response =
            self.urgent_client(node)?.probe(self.request(node, peer::ProbeRequest::default())).await;
        let response = response.map_err(|status| LeaderError::Unknown(status.message().to_owned()))?;
        Ok(wire::report_from_proto(response.into_inner()))
    }

    /// Sends a probe that needs packets of the maximum size in both directions. It is no larger, because
    /// on a slow link it delays the other probes, which looks like packet loss.
    pub(crate) async fn padded_probe_at(&self, node: NodeId) -> Result<(), LeaderError> {
        let address = self.address_of(node).ok_or(LeaderError::NotLeader(None))?;
        // The first probe opens the connection that reveals the size.
        let segment = self.channels.segment_bytes(node, Purpose::PaddedProbe).unwrap_or_default();
        let padding = vec![0; segment.clamp(PROBE_PADDING_MIN_BYTES, PROBE_PADDING_BYTES)].into();
        let request = self.request(node, peer::ProbeRequest { padding });
        let response = self.client_at(node, &address, Purpose::PaddedProbe)?.probe(request).await;
        response.map(drop).map_err(|status| LeaderError::Unknown(status.message().to_owned()))
    }

    /// Returns a node's registered address, falling back to the one that it joined with.
    pub(crate) fn address_of(&self, node: NodeId) -> Option<String> {
        self.channels.address_of(node, &self.view, || self.consensus.address_of(node))
    }

    fn client(&self, leader: NodeId) -> Result<MembershipServiceClient<PeerChannel>, LeaderError> {
        let address = self.address_of(leader).ok_or(LeaderError::NotLeader(None))?;
        self.client_at(leader, &address, Purpose::Leader)
    }

    /// Returns a client whose requests do not queue behind proposals.
    fn urgent_client(&self, node: NodeId) -> Result<MembershipServiceClient<PeerChannel>, LeaderError> {
        let address = self.address_of(node).ok_or(LeaderError::NotLeader(None))?;
        self.client_at(node, &address, Purpose::Heartbeat)
    }

    fn client_at(
        &self,
        node: NodeId,
        address: &str,
        purpose: Purpose,
    ) -> Result<MembershipServiceClient<PeerChannel>, LeaderError> {
        let channel = self.channels.get(node, address, purpose);
        let channel = channel.map_err(|error| LeaderError::Unknown(error.to_string()))?;
        Ok(MembershipServiceClient::new(channel).max_encoding_message_size(PEER_MESSAGE_BYTES))
    }

    fn request<T>(&self, to: NodeId, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.consensus.member_id().write_headers(to, request.metadata_mut());
        request
    }

    /// Converts a failed call into an error, and handles a status that reports this node's removal.
    fn unknown(&self, status: &Status) -> LeaderError {
        self.removal.check(status);
        LeaderError::Unknown(status.message().to_owned())
    }
}

fn not_leader(leader: u64) -> LeaderError {
    LeaderError::NotLeader((leader != 0).then_some(NodeId(leader)))
}

fn empty_response() -> LeaderError {
    LeaderError::Unknown("the peer sent an empty response".to_owned())
}
