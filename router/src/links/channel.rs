//! Opens the transport for a link: an HTTP/2 connection, or a simulated channel in simulation
//! tests.

use rollcall_transport::Connector;
#[cfg(not(feature = "simulation"))]
use tonic::transport::Channel;
use tonic::transport::{Endpoint, Error};

#[cfg(feature = "simulation")]
pub(super) use rollcall_registry::simulation::PeerChannel as LinkChannel;

use crate::limits;

/// The transport of one link.
#[cfg(not(feature = "simulation"))]
pub(super) type LinkChannel = Channel;

/// Connects to the peer at `address`.
pub(super) async fn dial(connector: &Connector, address: &str) -> Result<LinkChannel, Error> {
    #[cfg(feature = "simulation")]
    if rollcall_registry::simulation::is_on() {
        return Ok(LinkChannel::Simulated(address.to_owned()));
    }
    let channel = Endpoint::from_shared(connector.url(address))?
        .initial_stream_window_size(limits::LINK_WINDOW_BYTES)
        .initial_connection_window_size(limits::LINK_WINDOW_BYTES)
        .max_frame_size(limits::LINK_FRAME_BYTES)
        .connect_with_connector(connector.clone().within(limits::DIAL_TIMEOUT_MAX))
        .await?;
    #[cfg(feature = "simulation")]
    let channel = LinkChannel::Dialled(channel);
    Ok(channel)
}
