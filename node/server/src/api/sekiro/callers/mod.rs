//! Translates the requests of Sekiro callers to calls of [`crate::calls`].
//!
//! `http` and `packets` implement the two transports, and `body` decodes HTTP request bodies.
//! `invocation` executes a call, and `reply` formats its result the way Sekiro's server does.
//! `lists` implements the list endpoints.

mod body;
mod gzip;
mod http;
mod invocation;
mod lists;
mod packets;
mod reply;

use std::{net::SocketAddr, sync::Arc, time::Duration};

use rollcall_proto::device;
use rollcall_registry::{Registry, RegistryView};
use rollcall_router::{Headers, Router};
use rollcall_transport::{ConnectionBudget, Peer};
use tokio::sync::Semaphore;

use crate::{
    access::{Admission, Identity},
    calls::CallService,
};

/// The shared state of the caller handlers. Cheap to clone.
#[derive(Clone)]
pub(super) struct Callers {
    pub(super) calls: CallService,
    pub(super) router: Router<Registry>,
    pub(super) view: RegistryView,
    pub(super) admission: Admission,
    pub(super) max_payload_bytes: usize,
    /// The maximum size of a packet from an authenticated caller.
    pub(super) packet_bytes: usize,
    /// Limits the total bytes that unauthenticated connections may buffer for large packets.
    pub(super) unauthenticated_bytes: Arc<Semaphore>,
    /// The base timeout for receiving a request. Large requests get additional time.
    pub(super) request_timeout: Duration,
}

/// An authenticated caller and its connection.
struct Caller {
    identity: Arc<Identity>,
    connection: ConnectionBudget,
    address: Option<SocketAddr>,
}

impl Caller {
    fn new(identity: Arc<Identity>, peer: Option<&Peer>) -> Self {
        let connection = peer.map(|peer| peer.budget.clone()).unwrap_or_default();
        // Prevent the connection from being closed as idle.
        connection.mark_active();
        Self { identity, connection, address: peer.and_then(|peer| peer.address) }
    }
}

/// Renders device results in both caller formats, for fuzz targets. Returns whether any result is a
/// success.
pub(super) fn render_replies(results: Vec<device::Result>) -> bool {
    let has_success = results.iter().any(|result| result.error.is_none());
    for result in results {
        let headers = Headers::new(result.content_type, result.metadata);
        let reply = reply::Reply::of_device("client", &headers, result.payload, reply::Extent::Whole);
        reply.clone().into_http();
        reply.into_packet(2, false);
    }
    has_success
}
