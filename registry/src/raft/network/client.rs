//! Implements openraft's network traits over gRPC: votes, pipelined appends, snapshots and
//! leadership transfers.
//!
//! Every call is addressed to a specific node id and enforces its own timeout, because openraft
//! only suggests one. Failures are reported as `Unreachable`, which makes openraft back off.

use std::{future::Future, time::Duration};

use futures::{Stream, StreamExt, stream};
use openraft::{
    AnyError, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, SnapshotResponse, TransferLeaderError, TransferLeaderRequest,
        TransferLeaderResponse, VoteRequest, VoteResponse,
    },
};
use rollcall_proto::peer::{self, raft_service_client::RaftServiceClient};
use rollcall_transport::{SmallFrames, with_small_frames};
use tonic::{Request, Status, metadata::MetadataValue};

use super::{
    append_stream::{Appended, SentAppends, responses_for_raft},
    channels::{Channels, Purpose},
    peer_channel::PeerChannel,
    progress::Follower,
    snapshot_transfer, wire,
};
use crate::{
    health::Health,
    limits::{APPEND_PROGRESS, PEER_MESSAGE_BYTES, RAFT_HEARTBEAT_TIMEOUT, RAFT_VOTE_TIMEOUT},
    metrics::RAFT_HEARTBEATS_FAILED,
    model::ids::NodeId,
    raft::{
        log::{entry_codec::EntryCodecError, purge_floor::PurgeFloor},
        membership::{member_id::MemberId, removal::RemovalHandler},
        snapshot::SnapshotData,
        type_config::{Member, Snapshot, TypeConfig, Vote},
    },
    view::RegistryView,
};

pub(crate) type RpcError = RPCError<TypeConfig>;
type Client = RaftServiceClient<SmallFrames<PeerChannel>>;

/// The metadata key that marks an append stream as a single heartbeat, whose response the leader
/// does not take as proof that any entry is durable.
pub(super) const HEARTBEAT: &str = "rollcall-heartbeat";

/// Creates the client for each peer and purpose.
#[derive(Clone)]
pub(crate) struct NetworkFactory {
    pub(crate) member_id: MemberId,
    pub(crate) channels: Channels,
    pub(crate) view: RegistryView,
    pub(crate) removal: RemovalHandler,
    pub(crate) floor: PurgeFloor,
    pub(crate) health: Health,
}

impl NetworkFactory {
    fn client(&self, target: u64, member: &Member, purpose: Purpose) -> Network {
        Network { factory: self.clone(), target: NodeId(target), member: member.clone(), purpose }
    }
}

impl RaftNetworkFactory<TypeConfig> for NetworkFactory {
    type Network = Network;

    async fn new_client(&mut self, target: u64, node: &Member) -> Network {
        self.client(target, node, Purpose::Append)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Network {
        self.client(target, node, Purpose::Heartbeat)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &Member) -> Network {
        self.client(target, node, Purpose::Snapshot)
    }
}

/// The client for one peer and purpose.
pub(crate) struct Network {
    factory: NetworkFactory,
    target: NodeId,
    member: Member,
    purpose: Purpose,
}

impl Network {
    /// Returns the peer's address. It is looked up on every use, because a peer that moves
    /// registers a new one.
    fn address(&self) -> String {
        let joined_with = || Some(self.member.peer_addr.clone());
        let address = self.factory.channels.address_of(self.target, &self.factory.view, joined_with);
        address.unwrap_or_default()
    }

    fn client(&self) -> Result<Client, RpcError> {
        self.client_for(self.purpose)
    }

    /// Returns a client on the heartbeat channel, for votes and leadership transfers. openraft
    /// issues these on the append client, whose own channel would queue them behind entries.
    fn urgent_client(&self) -> Result<Client, RpcError> {
        self.client_for(Purpose::Heartbeat)
    }

    fn client_for(&self, purpose: Purpose) -> Result<Client, RpcError> {
        let channel = self.factory.channels.get(self.target, &self.address(), purpose);
        let channel = channel.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        Ok(RaftServiceClient::new(with_small_frames(channel))
            .max_decoding_message_size(PEER_MESSAGE_BYTES)
            .max_encoding_message_size(PEER_MESSAGE_BYTES))
    }

    fn request<T>(&self, message: T) -> Request<T> {
        let mut request = Request::new(message);
        self.factory.member_id.write_headers(self.target, request.metadata_mut());
        request
    }

    async fn open_append(
        &self,
        requests: impl Stream<Item = peer::AppendRequest> + Send + 'static,
    ) -> Result<tonic::Streaming<peer::AppendResponse>, RpcError> {
        let mut client = self.client()?;
        let mut request = self.request(requests);
        if self.purpose == Purpose::Heartbeat {
            request.metadata_mut().insert(HEARTBEAT, MetadataValue::from_static("1"));
        }
        let opened = tokio::time::timeout(APPEND_PROGRESS, client.append(request)).await;
        let opened = opened.map_err(|_| self.follower().abandon("timed out opening an append stream"))?;
        Ok(self.check(opened)?.into_inner())
    }

    /// Sends a single append on its own stream.
    async fn append_once(&self, request: &AppendEntriesRequest<TypeConfig>, timeout: Duration) -> Appended {
        let exchange = async {
            let mut responses =
                self.open_append(stream::iter([wire::append_request_to_proto(request)])).await?;
            let response = self.check(responses.message().await)?;
            // Dropping a stream before its end would reset it.
            self.check(responses.trailers().await)?;
            response.ok_or_else(|| unreachable_because("the peer ended the stream"))
        };
        let response = tokio::time::timeout(timeout, exchange).await;
        let response = response.map_err(|_| unreachable_because("the request timed out"))??;
        wire::append_result_from_proto(response).map_err(malformed)
    }

    async fn heartbeat(&self, request: &AppendEntriesRequest<TypeConfig>) -> Appended {
        if self.factory.health.is_quiet() {
            return Err(unreachable_because("heartbeats are suspended because the quorum is lost"));
        }
        let response = self.append_once(request, RAFT_HEARTBEAT_TIMEOUT).await;
        response.inspect_err(|_| metrics::counter!(RAFT_HEARTBEATS_FAILED).increment(1))
    }

    fn follower(&self) -> Follower {
        let NetworkFactory { health, channels, .. } = &self.factory;
        Follower {
            node: self.target,
            purpose: self.purpose,
            health: health.clone(),
            channels: channels.clone(),
        }
    }
}

impl Network {
    /// Awaits `call` with a timeout.
    async fn within<T>(
        &self,
        timeout: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, RpcError> {
        let result = tokio::time::timeout(timeout, call).await;
        self.check(result.map_err(|_| unreachable_because("the request timed out"))?)
    }

    /// Converts a peer's error, and handles one that reports this node's removal.
    fn check<T>(&self, result: Result<T, Status>) -> Result<T, RpcError> {
        result.map_err(|status| {
            self.factory.removal.check(&status);
            failed(&status)
        })
    }
}

impl RaftNetworkV2<TypeConfig> for Network {
    type SnapshotData = SnapshotData;

    async fn append_entries(&mut self, rpc: AppendEntriesRequest<TypeConfig>, option: RPCOption) -> Appended {
        self.append_once(&rpc, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Appended>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            let network = &*self;
            if network.purpose == Purpose::Heartbeat {
                return Ok(input
                    .then(move |request| async move { network.heartbeat(&request).await })
                    .boxed());
            }
            let sent = SentAppends::default();
            let responses = network.open_append(sent.requests(input)).await?;
            Ok(responses_for_raft(responses, sent, network.factory.floor.clone(), network.follower()).boxed())
        })
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        let mut client = self.urgent_client()?;
        let request = self.request(wire::vote_request_to_proto(&rpc));
        let response = self.within(RAFT_VOTE_TIMEOUT, client.vote(request)).await?;
        wire::vote_response_from_proto(response.into_inner()).map_err(malformed)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RpcError> {
        if self.factory.health.delays_elections() {
            return Err(unreachable_because("elections are delayed because the disk is slow"));
        }
        if self.factory.health.is_unfit_to_lead() {
            return Err(unreachable_because("this node's storage or network has failed"));
        }
        let mut client = self.urgent_client()?;
        let request = peer::PreVoteRequest { request: Some(wire::vote_request_to_proto(&rpc)) };
        let response = self.within(option.hard_ttl(), client.pre_vote(self.request(request))).await?;
        let response = response.into_inner().response.ok_or(EntryCodecError::Missing("response"));
        wire::vote_response_from_proto(response.map_err(malformed)?).map_err(malformed)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let parts = snapshot_transfer::parts(&vote, &snapshot)
            .await
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let mut client = self.client()?;
        let follower = self.follower();
        let sending = follower.await_snapshot(client.install_snapshot(self.request(parts)));
        let response = tokio::select! {
            biased;
            response = sending => self.check(response?)?,
            closed = cancel => return Err(StreamingError::Closed(closed)),
        };
        let vote = wire::vote_from_proto(response.into_inner().vote).map_err(malformed)?;
        Ok(SnapshotResponse::new(vote))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RpcError> {
        let mut client = self.urgent_client()?;
        let message = peer::TransferLeaderRequest {
            from_leader: Some(wire::vote_to_proto(request.from_leader())),
            to_node_id: *request.to_node_id(),
            last_log_id: request.last_log_id().map(wire::log_id_to_proto),
        };
        let response = self.within(option.hard_ttl(), client.transfer_leader(self.request(message))).await?;
        if response.into_inner().accepted {
            return Ok(Ok(()));
        }
        // The response carries no reason. The error variant is arbitrary, because openraft retries
        // after any error.
        let expected = request.last_log_id().cloned();
        Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
    }
}

/// Maps every error status to `Unreachable`, so that openraft backs off. An immediate retry would
/// not help.
pub(crate) fn failed(status: &Status) -> RpcError {
    RPCError::Unreachable(Unreachable::new(status))
}

pub(crate) fn unreachable_because(reason: &'static str) -> RpcError {
    RPCError::Unreachable(Unreachable::new(&AnyError::error(reason)))
}

pub(crate) fn malformed(error: EntryCodecError) -> RpcError {
    RPCError::Network(NetworkError::new(&error))
}
