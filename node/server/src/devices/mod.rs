//! The transport-independent side of a device connection. It checks credentials, and leaves session
//! management to the router.
//!
//! A transport calls [`DeviceBridge::connect`] for each connection, passes the frames that it reads
//! to [`DeviceReader::read`], and writes the frames from [`DeviceFrames`]. The transports are
//! `api::grpc::device`, `api::websocket`, `api::sekiro` and `api::mqtt`.

mod decode;
mod frames;
mod reader;

use std::time::Duration;

use rollcall_registry::Registry;
use rollcall_router::{DeviceTransport, Router, TransportKind};
use rollcall_transport::Peer;
use tokio_util::sync::CancellationToken;

pub(crate) use self::decode::decode_frame;
pub use self::{
    frames::DeviceFrames,
    reader::{DeviceReader, FrameSource},
};
use crate::access::SessionCredential;

/// Connects devices to the router. Cheap to clone.
#[derive(Clone)]
pub struct DeviceBridge {
    router: Router<Registry>,
    /// The maximum number of devices per connection.
    devices: u32,
    /// The ping interval.
    heartbeat: Duration,
    kind: TransportKind,
}

impl DeviceBridge {
    /// Creates a bridge whose gRPC connections carry at most `devices` devices and are pinged every
    /// `heartbeat`.
    pub fn new(router: Router<Registry>, devices: u32, heartbeat: Duration) -> Self {
        Self { router, devices, heartbeat, kind: TransportKind::Grpc }
    }

    /// Sets the protocol of the bridge's connections.
    #[must_use]
    pub fn with_transport(self, kind: TransportKind) -> Self {
        Self { kind, ..self }
    }

    /// Registers a connection that authenticated with `credential` (`None` if access control is
    /// disabled). The connection ends when either returned half is dropped.
    pub fn connect(
        &self,
        peer: Option<&Peer>,
        credential: Option<SessionCredential>,
    ) -> (DeviceReader, DeviceFrames) {
        if let Some(peer) = peer {
            peer.budget.mark_active();
        }
        let address = peer.and_then(|peer| peer.address);
        let remote_addr = address.map(|address| address.to_string()).unwrap_or_default();
        let socket = peer.map(|peer| peer.budget.clone()).unwrap_or_default();
        let transport = DeviceTransport { kind: self.kind, heartbeat: self.heartbeat, socket };
        let (connection, frames) = self.router.connect_over(&remote_addr, transport);
        let gone = CancellationToken::new();
        let (access, answers) =
            credential.map(|credential| reader::AccessCheck::new(credential, address, self.devices)).unzip();
        let expiry = access.as_ref().map(|access| access.expiry());
        let frames = DeviceFrames::new(frames, answers, expiry, gone.clone().drop_guard());
        (DeviceReader::new(connection, access, gone), frames)
    }
}
