//! Bridges Sekiro devices to [`crate::devices`], so that each appears to the node as a native
//! agent.
//!
//! `session` emulates the agent. `pages` (WebSocket) and `packets` (binary protocol) encode and
//! decode the device's messages, and `carry` is the I/O loop between them.

mod carry;
mod packets;
mod pages;
pub(super) mod replay;
mod reply;
mod session;

use axum::{
    extract::Request,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures::FutureExt;
use hyper_util::rt::TokioIo;
use rollcall_registry::{RegistryView, model::ids::DeviceKey};
use rollcall_transport::{Connection, Peer};
use tokio::{io::AsyncWriteExt, time::timeout};
use tokio_util::codec::Framed;

pub(super) use self::packets::registration;
use self::{
    carry::{CLOSE_TIMEOUT, NodeSide, carry},
    packets::Packets,
    pages::Pages,
    session::{Registration, Session, UnknownActions},
};
use super::{
    access::{self, ATTACH},
    packet::{HEAD_BYTES, PacketCodec},
    parameters::{Parameters, name},
    warnings::Client,
};
use crate::{
    access::{AccessDenied, Admission, SessionCredential},
    api::websocket_upgrade,
    config::GroupCapacity,
    devices::DeviceBridge,
};

/// Accepts Sekiro devices. Cheap to clone, except for `capacity`.
#[derive(Clone)]
pub(super) struct Devices {
    pub(super) bridge: DeviceBridge,
    pub(super) admission: Admission,
    pub(super) view: RegistryView,
    pub(super) capacity: GroupCapacity,
    /// The size limit of a message.
    pub(super) message_bytes: usize,
}

const MISSING_IDENTITY: &str = "the registration URL must have `group` and `clientId` in its query";

impl Devices {
    /// Handles the WebSocket handshake with which a device registers.
    pub(super) async fn register_page(self, mut request: Request) -> Response {
        let accepted = match websocket_upgrade::accept_any(&request) {
            Ok(accepted) => accepted,
            Err(refused) => return refused.into(),
        };
        let peer = request.extensions().get::<Peer>().cloned();
        let (registration, token) = match read_query(request.uri().query().unwrap_or_default()) {
            Ok(read) => read,
            Err(reason) => {
                // Log the reason, because browsers hide the response to a failed handshake from the
                // page.
                Client::at(peer.and_then(|peer| peer.address)).warn_closed(&reason);
                return (StatusCode::BAD_REQUEST, format!("{reason}\n")).into_response();
            }
        };
        access::show_token(&mut request, token);
        let upgrade = hyper::upgrade::on(&mut request);
        let decision = self.admission.decide_as(&request, ATTACH);
        let admitted = match access::settled(decision).await {
            Ok(admitted) => admitted,
            Err(denied) => {
                let status = match denied {
                    AccessDenied::Unauthenticated => StatusCode::UNAUTHORIZED,
                    AccessDenied::IssuerUnavailable => StatusCode::SERVICE_UNAVAILABLE,
                    _ => StatusCode::FORBIDDEN,
                };
                return (status, format!("{denied}\n")).into_response();
            }
        };
        tokio::spawn(async move {
            // The upgrade fails if the client has disconnected.
            let Ok(upgraded) = upgrade.await else { return };
            let socket = websocket_upgrade::open(TokioIo::new(upgraded), self.message_bytes).await;
            let (session, node) =
                self.connect(registration, UnknownActions::Answered, peer.as_ref(), admitted.credential);
            // Spawn a new task, so that the handshake's state does not stay allocated for the life
            // of the connection.
            tokio::spawn(carry(socket, Pages, session, node).then(async |socket| {
                // Dropping a socket with unread data resets it, which can discard the close frame.
                if let Some(mut socket) = socket {
                    let _ = timeout(CLOSE_TIMEOUT, socket.get_mut().shutdown()).await;
                }
            }));
        });
        accepted.response(None)
    }

    /// Serves a binary-protocol device after its registration packet.
    pub(super) async fn register_packets(
        self,
        mut packets: Framed<Connection, PacketCodec>,
        peer: Peer,
        registration: Registration,
    ) {
        let decision = self.admission.decide_as(&access::request_of(&peer, None), ATTACH);
        match access::settled(decision).await {
            Ok(admitted) => {
                let (session, node) = self.connect(
                    registration,
                    UnknownActions::Undetermined,
                    Some(&peer),
                    admitted.credential,
                );
                packets.codec_mut().limit = self.message_bytes + HEAD_BYTES;
                carry(packets, Packets { most: self.message_bytes }, session, node).await;
            }
            // The binary protocol has no way to report the error to the client.
            Err(denied) => {
                tracing::debug!(
                    device = registration.device_id(),
                    %denied,
                    "denied access to a Sekiro device"
                );
            }
        }
    }

    fn connect(
        &self,
        registration: Registration,
        unknown_actions: UnknownActions,
        peer: Option<&Peer>,
        credential: Option<SessionCredential>,
    ) -> (Box<Session>, NodeSide) {
        let (reader, frames) = self.bridge.connect(peer, credential);
        let key = DeviceKey::new("", &registration.device_id());
        let capacity = self.capacity.of(&registration.group);
        let address = peer.and_then(|peer| peer.address);
        let client = Client { address, device_id: Some(registration.device_id()) };
        let instance = rand::random::<u64>().max(1);
        let session = Session::new(registration, capacity, self.message_bytes, unknown_actions, instance);
        let session = session.within(peer.and_then(|peer| peer.budget.node()).cloned().unwrap_or_default());
        (Box::new(session), NodeSide { reader, frames, view: self.view.clone(), key, client })
    }
}

/// Parses the registration and the token from the query of a WebSocket handshake.
fn read_query(query: &str) -> Result<(Registration, Option<String>), String> {
    let parameters = Parameters::of_query(query).map_err(|error| format!("invalid query: {error}"))?;
    let group = parameters.text(name::GROUP).ok_or(MISSING_IDENTITY)?;
    let client_id = parameters.text("clientId").ok_or(MISSING_IDENTITY)?;
    Ok((Registration { group, client_id }, parameters.text(name::TOKEN)))
}
