//! The WebSocket transport for devices, served at `GET /v1/attach` on the device port. Each binary
//! message carries one frame; see `docs/devices/protocol.md`.
//!
//! Browsers do not expose the reason for a failed handshake to the page. Every well-formed
//! handshake is therefore accepted, and a rejected device receives the reason in its first frame.

mod messages;
mod socket;
mod wire;

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    response::Response,
    routing::any,
};
use rollcall_transport::Peer;

use self::socket::Socket;
use super::read_ahead::ReadAhead;
use crate::{
    access::{AccessDenied, Admission, Admitted, Decision},
    devices::DeviceBridge,
    listener::upgraded,
};

/// The path where devices attach.
pub(crate) const PATH: &str = "/v1/attach";

/// The subprotocol that carries the frames of `device.proto`.
const SUBPROTOCOL: &str = "rollcall.device.v1";
/// The gRPC method whose access rules apply.
const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
pub(super) const OTHER_PATHS: &str =
    "this port is for devices: connect with gRPC, or with WebSocket at /v1/attach or /mqtt\n";

/// The handler for WebSocket devices. Cheap to clone.
#[derive(Clone)]
pub struct WebSocketDevices {
    pub devices: DeviceBridge,
    pub admission: Admission,
    /// The size limit of a message.
    pub message_bytes: usize,
}

impl WebSocketDevices {
    /// Returns the device port's routes for requests that are not gRPC.
    pub fn routes(self) -> Router {
        let routes = Router::new().route(PATH, any(attach)).with_state(self);
        routes.fallback(async || (StatusCode::NOT_FOUND, OTHER_PATHS))
    }
}

async fn attach(State(service): State<WebSocketDevices>, mut request: Request) -> Response {
    let accepted = match super::websocket_upgrade::accept(&mut request, SUBPROTOCOL) {
        Ok(accepted) => accepted,
        Err(refused) => return refused.into(),
    };
    let upgrade = hyper::upgrade::on(&mut request);
    let peer = request.extensions().get::<Peer>().cloned();
    let decision = service.admission.decide_as(&request, ATTACH);
    let admitted = match decision {
        Decision::Admitted(admitted) => Ok(admitted),
        Decision::Pending(decided) => decided.await,
        Decision::Denied(denied) => Err(denied),
        Decision::Anonymous(_) => Err(AccessDenied::Unauthenticated),
    };
    let response = accepted.response(admitted.as_ref().err());
    tokio::spawn(async move {
        let Some(connection) = upgraded::connection(upgrade).await else { return };
        let socket = Socket::new(ReadAhead::new(connection), service.message_bytes);
        match admitted {
            Ok(Admitted { credential, .. }) => {
                let (reader, frames) = service.devices.connect(peer.as_ref(), credential);
                // Spawn a new task, so that the handshake's state does not stay allocated for the
                // life of the connection.
                tokio::spawn(socket.carry(reader, frames));
            }
            Err(denied) => socket.refuse(denied).await,
        }
    });
    response
}
