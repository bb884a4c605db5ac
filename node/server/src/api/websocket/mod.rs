//! Devices by WebSocket, on the port of those by gRPC: `GET /v1/attach`, one frame in each binary
//! message. `docs/devices/protocol.md` describes it.
//!
//! A page cannot see why a handshake failed. So each one that is well-formed is accepted, and a
//! device that is refused hears the reason in its first frame.

mod messages;
mod socket;

use axum::{
    Router,
    extract::{Request, State},
    http::StatusCode,
    response::Response,
    routing::any,
};
use hyper_util::rt::TokioIo;
use rollcall_transport::Peer;

use self::socket::Socket;
use crate::{
    access::{AccessDenied, Admission, Admitted, Decision},
    devices::DeviceBridge,
};

/// The path where devices attach.
pub(crate) const PATH: &str = "/v1/attach";

/// The method whose access rules hold.
const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
const OTHER_PATHS: &str = "this port is for devices: by gRPC, or by WebSocket at /v1/attach\n";

/// Serves devices by WebSocket. Cheap to clone.
#[derive(Clone)]
pub struct WebSocketDevices {
    /// Connects them.
    pub devices: DeviceBridge,
    /// Decides who comes in.
    pub admission: Admission,
    /// The largest message.
    pub message_bytes: usize,
}

impl WebSocketDevices {
    /// The routes of the device port beside gRPC.
    pub fn routes(self) -> Router {
        let routes = Router::new().route(PATH, any(attach)).with_state(self);
        routes.fallback(async || (StatusCode::NOT_FOUND, OTHER_PATHS))
    }
}

async fn attach(State(service): State<WebSocketDevices>, mut request: Request) -> Response {
    let accepted = match super::websocket_upgrade::accept(&mut request) {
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
        // Otherwise the client has gone meanwhile.
        let Ok(upgraded) = upgrade.await else { return };
        let socket = Socket::new(TokioIo::new(upgraded), service.message_bytes).await;
        match admitted {
            Ok(Admitted { credential, .. }) => {
                let (reader, frames) = service.devices.connect(peer.as_ref(), credential);
                // A task of its own has no room for what only the handshake needed.
                tokio::spawn(socket.carry(reader, frames));
            }
            Err(denied) => socket.refuse(denied).await,
        }
    });
    response
}
