//! Creates channels to peers: real connections, or in-memory ones in a simulated node.

use std::error::Error as _;

use rollcall_transport::Connector;
#[cfg(not(feature = "simulation"))]
use tonic::transport::Channel;
use tonic::{ConnectError, Status, transport::Error};

use super::channels::{Purpose, endpoint};
use crate::limits::{BULK_KEEPALIVE_TIMEOUT, BULK_UNSENT_BYTES, PEER_CONNECT_TIMEOUT};

/// A gRPC channel to one peer.
#[cfg(not(feature = "simulation"))]
pub(crate) type PeerChannel = Channel;
/// A gRPC channel to one peer.
#[cfg(feature = "simulation")]
pub(crate) use crate::simulation::PeerChannel;

/// Creates a channel that connects on its first request.
pub(crate) fn lazy(connector: &Connector, address: &str, purpose: Purpose) -> Result<PeerChannel, Error> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return Ok(PeerChannel::Simulated(address.to_owned()));
    }
    let mut endpoint = endpoint(connector, address)?;
    let mut connector = connector.clone().within(PEER_CONNECT_TIMEOUT);
    if purpose.is_bulk() {
        endpoint = endpoint.keep_alive_timeout(BULK_KEEPALIVE_TIMEOUT);
        connector = connector.with_unsent_bytes(BULK_UNSENT_BYTES).with_write_timeout();
    }
    let channel = endpoint.connect_with_connector_lazy(connector);
    #[cfg(feature = "simulation")]
    let channel = PeerChannel::Dialled(channel);
    Ok(channel)
}

/// Creates a channel and connects it immediately.
pub(crate) async fn connect(connector: &Connector, address: &str) -> Result<PeerChannel, Error> {
    #[cfg(feature = "simulation")]
    if crate::simulation::is_on() {
        return Ok(PeerChannel::Simulated(address.to_owned()));
    }
    let connector = connector.clone().within(PEER_CONNECT_TIMEOUT);
    let channel = endpoint(&connector, address)?.connect_with_connector(connector).await?;
    #[cfg(feature = "simulation")]
    let channel = PeerChannel::Dialled(channel);
    Ok(channel)
}

/// Returns whether a failed request is known not to have reached the peer, because no connection
/// was established or it closed before the peer processed the request.
pub(crate) fn was_never_sent(status: &Status) -> bool {
    let mut cause = status.source();
    while let Some(error) = cause {
        if error.is::<ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    status.source().is_some_and(rollcall_transport::was_never_sent)
}
