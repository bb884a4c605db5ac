//! State shared by the two peer gRPC services.

use std::sync::{Arc, atomic::Ordering};

use rollcall_proto::peer::{
    membership_service_server::MembershipServiceServer, raft_service_server::RaftServiceServer,
};
use tonic::{Status, service::LayerExt};
use tower::util::MapRequestLayer;

use super::{progress, service::RaftServer};
use crate::{
    commands::Command,
    limits::PEER_MESSAGE_BYTES,
    membership::{bootstrap::PeerDescription, founding::Founding},
    model::ids::NodeId,
    raft::{
        Snapshots,
        consensus::Consensus,
        leader::client::LeaderClient,
        log::entry_size,
        membership::{member_id::removed, service::MembershipServer},
        node,
    },
    registry::{Inner, Registry},
};

/// Builds the gRPC services for the peer listener.
pub(crate) fn peer_routes(registry: &Registry) -> tonic::service::Routes {
    let context = PeerContext { inner: Arc::clone(&registry.inner) };
    let raft = RaftServiceServer::new(RaftServer { context: context.clone() })
        .max_decoding_message_size(PEER_MESSAGE_BYTES)
        .max_encoding_message_size(PEER_MESSAGE_BYTES);
    let health = registry.inner.health.clone();
    let raft =
        MapRequestLayer::new(move |request| progress::measure(request, health.clone())).named_layer(raft);
    let membership = MembershipServiceServer::new(MembershipServer { context })
        .max_decoding_message_size(PEER_MESSAGE_BYTES);
    tonic::service::Routes::new(raft).add_service(membership)
}

/// The peer services' access to this node, both before and after Raft has started. Cheap to clone.
#[derive(Clone)]
pub(crate) struct PeerContext {
    pub(crate) inner: Arc<Inner>,
}

impl PeerContext {
    /// Returns the Raft handle, or `UNAVAILABLE` if this node has no cluster yet.
    #[allow(clippy::result_large_err)]
    pub(crate) fn consensus(&self) -> Result<Consensus, Status> {
        Ok(self.leader()?.consensus)
    }

    /// Returns the leader client, or `UNAVAILABLE` if this node has no cluster yet.
    #[allow(clippy::result_large_err)]
    pub(crate) fn leader(&self) -> Result<LeaderClient, Status> {
        let leader = self.inner.raft_node.get().map(|raft_node| raft_node.leader.clone());
        leader.ok_or_else(|| Status::unavailable("this node has not joined a cluster yet"))
    }

    /// Rejects a request from a removed node. The error notifies that node of its removal.
    #[allow(clippy::result_large_err)]
    pub(crate) fn refuse_removed(&self, source: NodeId) -> Result<(), Status> {
        if self.inner.view.was_removed(source) { Err(removed(source)) } else { Ok(()) }
    }

    /// Rejects Raft messages until peers have confirmed that this node's disk was not rolled back.
    #[allow(clippy::result_large_err)]
    pub(crate) fn refuse_unless_checked(&self) -> Result<(), Status> {
        match self.inner.raft_node.get() {
            Some(raft_node) if raft_node.participation.is_allowed() => Ok(()),
            _ => Err(Status::unavailable("this node is waiting for its peers to verify its disk")),
        }
    }

    /// Returns the store for received snapshots.
    pub(crate) fn snapshots(&self) -> Snapshots {
        self.inner.snapshots.clone()
    }

    /// Returns this node's response to `Describe`, or `None` if it must not become a founding member. A
    /// proposal names data directories, and that of a stopping node may be about to be deleted.
    pub(crate) fn offer(&self) -> Option<PeerDescription> {
        let me = self.describe();
        let is_unclaimed = me.member_of.is_none() && me.consented_to.is_none();
        (!is_unclaimed || !self.inner.is_stopping.load(Ordering::Relaxed)).then_some(me)
    }

    pub(crate) fn describe(&self) -> PeerDescription {
        let directory = &self.inner.directory;
        // Report membership even before the log has been replayed. Otherwise other nodes could
        // found a second cluster while this one starts.
        let (founding, founded) = (directory.founding(), self.inner.view.cluster_id());
        let member = directory.member_id().filter(|id| founding.is_none() || founded == Some(id.cluster));
        PeerDescription {
            name: directory.name().to_owned(),
            storage: directory.storage(),
            addresses: self.inner.config.advertise.clone(),
            member_of: member.map(|id| (id.cluster, id.node)),
            consented_to: founding.map(|founding| founding.candidate),
            feature_level: self.inner.config.max_feature_level,
        }
    }

    /// Validates a founding proposal, consents to it and starts Raft. Returns a human-readable
    /// reason on rejection.
    pub(crate) async fn consent(&self, founding: &Founding) -> Result<(), String> {
        let me = self.inner.directory.name();
        let expected = self.inner.config.bootstrap_expect;
        if expected == 0 {
            return Err(format!("{me} does not found clusters (bootstrap_expect = 0)"));
        }
        if founding.cluster.members.len() != expected {
            let offered = founding.cluster.members.len();
            return Err(format!("{me} expects {expected} founding nodes, but the proposal has {offered}"));
        }
        let command = Command::FoundCluster(founding.cluster.clone()).into();
        entry_size::check(&command).map_err(|large| large.to_string())?;
        let mine = founding.cluster.members.iter().find(|member| member.name == me);
        let Some(mine) = mine else {
            return Err(format!("the proposal does not include {me}"));
        };
        if mine.storage != self.inner.directory.storage() {
            return Err(format!(
                "the data directory of {me} was emptied after the proposal was made: empty the data \
                 directories of all founding nodes and restart them"
            ));
        }
        match self.inner.directory.consent(founding) {
            Ok(true) => node::start_once(&self.inner).await.map(drop).map_err(|error| error.to_string()),
            Ok(false) => Err(format!("{me} already belongs to a cluster or has accepted another proposal")),
            Err(error) => Err(error.to_string()),
        }
    }
}
