//! The gRPC channels to peers. Each peer has a separate connection for each kind of traffic, so
//! Raft is not delayed by other messages.

use std::{collections::HashMap, sync::Arc};

use parking_lot::Mutex;
use rollcall_transport::{Connector, SegmentSize};
use tokio::runtime::Handle;
use tonic::transport::Endpoint;

use super::peer_channel::{self, PeerChannel};
use crate::{
    faults::{self, Failpoint},
    limits::{PEER_KEEPALIVE, PEER_KEEPALIVE_TIMEOUT, PEER_WINDOW_BYTES},
    model::ids::NodeId,
    view::RegistryView,
};

/// An address that cannot have a listener, used by the `RaftCut` failpoint.
const UNREACHABLE: &str = "127.0.0.1:0";

/// The kind of traffic on a channel.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Purpose {
    /// Votes, leadership transfers, heartbeats and probes, which must not queue behind large
    /// messages. The probes keep it connected, so a failover does not wait for a handshake.
    Heartbeat,
    /// Padded probes, which block their connection if the network drops large packets.
    PaddedProbe,
    /// Log replication.
    Append,
    /// Snapshot transfers.
    Snapshot,
    /// Requests forwarded by [`LeaderClient`](crate::raft::leader::client::LeaderClient).
    Leader,
}

impl Purpose {
    /// Returns whether this traffic can fill a slow link for a long time.
    pub(super) fn is_bulk(self) -> bool {
        matches!(self, Self::Append | Self::Snapshot)
    }
}

/// A cache of channels to all peers. Channels connect lazily and reconnect automatically, resolving
/// the host name each time.
#[derive(Debug, Clone)]
pub(crate) struct Channels {
    connector: Connector,
    /// Runs the connections, whichever task uses a channel first.
    runtime: Handle,
    open: Arc<Mutex<HashMap<(NodeId, Purpose), OpenChannel>>>,
    /// The nodes that responded at an address other than their registered one, each with its
    /// `(registered, actual)` addresses. The actual address is used until the registered one
    /// changes.
    moved: Arc<Mutex<HashMap<NodeId, (String, String)>>>,
}

#[derive(Debug)]
struct OpenChannel {
    address: String,
    /// `None` after [`Channels::close`].
    channel: Option<PeerChannel>,
    segment_size: SegmentSize,
}

impl Channels {
    pub(crate) fn new(connector: Connector, runtime: Handle) -> Self {
        Self { connector, runtime, open: Arc::default(), moved: Arc::default() }
    }

    pub(crate) fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Drops the cached channels, which closes those that are not in use.
    pub(crate) fn clear(&self) {
        self.open.lock().clear();
    }

    /// Drops one channel, so that its next request opens a new connection.
    pub(crate) fn close(&self, node: NodeId, purpose: Purpose) {
        if let Some(known) = self.open.lock().get_mut(&(node, purpose)) {
            known.channel = None;
        }
    }

    /// Records that a node with the address `registered` was found at `found`.
    pub(crate) fn moved(&self, node: NodeId, registered: String, found: String) {
        if registered != found {
            self.moved.lock().insert(node, (registered, found));
        }
    }

    /// Returns a node's registered address, or else the address that it joined with.
    ///
    /// An address at which the node was actually found takes precedence. If all nodes change their
    /// addresses at the same time, there is no quorum to register the new addresses.
    pub(crate) fn address_of(
        &self,
        node: NodeId,
        view: &RegistryView,
        joined_with: impl FnOnce() -> Option<String>,
    ) -> Option<String> {
        let registered = view.node(node).map(|node| node.addresses.peer.clone());
        let known = registered.filter(|address| !address.is_empty()).or_else(joined_with)?;
        let moved = self.moved.lock();
        let found = moved.get(&node).filter(|(from, _)| *from == known).map(|(_, to)| to.clone());
        Some(found.unwrap_or(known))
    }

    /// Returns the channel to `node` for `purpose`, creating a new one if `address` has changed.
    pub(crate) fn get(
        &self,
        node: NodeId,
        address: &str,
        purpose: Purpose,
    ) -> Result<PeerChannel, tonic::transport::Error> {
        let address = if faults::is_on(Failpoint::RaftCut) { UNREACHABLE } else { address };
        let mut open = self.open.lock();
        let known = open.get(&(node, purpose)).filter(|known| known.address == address);
        if let Some(channel) = known.and_then(|known| known.channel.clone()) {
            return Ok(channel);
        }
        let segment_size = known.map(|known| known.segment_size.clone()).unwrap_or_default();
        let mut connector = self.connector.clone();
        if purpose == Purpose::PaddedProbe {
            connector = connector.with_segment_limit(None).reporting_segment_size(segment_size.clone());
        }
        let _entered = self.runtime.enter();
        let channel = peer_channel::lazy(&connector, address, purpose)?;
        let opened =
            OpenChannel { address: address.to_owned(), channel: Some(channel.clone()), segment_size };
        open.insert((node, purpose), opened);
        Ok(channel)
    }

    /// Returns the size of the largest TCP segments on the latest connection for padded probes, even if it
    /// has been closed.
    pub(crate) fn segment_bytes(&self, node: NodeId, purpose: Purpose) -> Option<usize> {
        self.open.lock().get(&(node, purpose))?.segment_size.bytes()
    }
}

/// Builds an endpoint with the HTTP/2 settings for peer connections.
pub(crate) fn endpoint(connector: &Connector, address: &str) -> Result<Endpoint, tonic::transport::Error> {
    Ok(Endpoint::from_shared(connector.url(address))?
        .http2_keep_alive_interval(PEER_KEEPALIVE)
        .keep_alive_timeout(PEER_KEEPALIVE_TIMEOUT)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(PEER_WINDOW_BYTES)
        .initial_connection_window_size(PEER_WINDOW_BYTES))
}
