//! The Sekiro compatibility listener (`sekiro_addr`), which lets fleets migrate from Sekiro without
//! changing their scripts. See `docs/operating/sekiro.md`.
//!
//! The listener has two independent halves. `callers` translates Sekiro requests to calls, and
//! `devices` translates Sekiro connections to sessions. Sekiro callers can therefore reach native
//! agents, and native callers can reach Sekiro devices, through any node. When both ends use
//! Sekiro's protocols, the metadata in `marks` lets replies pass through unchanged.
//!
//! One port serves HTTP, WebSocket and a binary protocol, and detects the protocol from the first
//! bytes of a connection. The formats are implemented in `packet`, `envelope`, `json`,
//! `parameters`, `text` and `gunzip`. All parsers run in linear time, and `offload` moves large
//! inputs to the blocking pool.

mod access;
mod callers;
mod devices;
mod envelope;
mod first_bytes;
pub mod fuzz;
mod gunzip;
mod json;
mod marks;
mod offload;
mod packet;
mod parameters;
mod request_line;
mod text;
mod warnings;

use std::{convert::Infallible, sync::Arc};

use axum::{
    Router as Routes,
    extract::{Request, State},
    http::{StatusCode, header::CONTENT_TYPE},
    middleware::from_fn_with_state,
    response::{IntoResponse, Response},
};
use futures::StreamExt;
use rollcall_registry::{Registry, RegistryView};
use rollcall_router::{Router, TransportKind};
use rollcall_transport::{Connection, Incoming};
use tokio::{
    io::AsyncWriteExt,
    sync::{Semaphore, mpsc},
};
use tokio_util::{codec::Framed, sync::CancellationToken};

use self::{
    callers::Callers,
    devices::Devices,
    first_bytes::Protocol,
    packet::{HEAD_BYTES, Inbound, PacketCodec, PacketError, kind},
    warnings::Client,
};
use super::browsers;
use crate::{
    access::Admission,
    calls::CallService,
    config::Settings,
    devices::DeviceBridge,
    limits::{
        FRAME_BYTES, HTTP1_IDLE_TIMEOUT, KEEPALIVE_INTERVAL, MESSAGE_OVERHEAD_BYTES, SEKIRO_HEARTBEAT,
        STREAM_WINDOW_BYTES, UNAUTHENTICATED_MESSAGE_BYTES, WEBSOCKET_READ_BYTES,
    },
    listener::{self, ServerOptions},
};

/// The dependencies of the listener.
pub(crate) struct Sekiro {
    pub(crate) calls: CallService,
    pub(crate) router: Router<Registry>,
    pub(crate) view: RegistryView,
    pub(crate) admission: Admission,
    pub(crate) settings: Arc<Settings>,
    /// Cancelled when the node drains.
    pub(crate) stop: CancellationToken,
}

/// The caller and device handlers.
#[derive(Clone)]
struct Halves {
    callers: Callers,
    devices: Devices,
}

/// Serves binary-protocol connections.
#[derive(Clone)]
struct PacketClients {
    halves: Halves,
    stop: CancellationToken,
    /// Each open connection holds a clone, so the receiver can wait for all of them to close.
    open: mpsc::Sender<Infallible>,
}

/// The path from which pages load the web client.
const WEB_CLIENT_PATH: &str = "/sekiro-doc/assets/sekiro_web_client.js";
const WEB_CLIENT: &str = include_str!("sekiro_web_client.js");
/// The registration paths. Unlike the caller endpoints, they are case-sensitive.
const REGISTER_PATHS: [&str; 3] = ["/business/register", "/business-demo/register", "/register"];
/// How many packets of the largest size all unauthenticated callers together may have buffered.
const UNAUTHENTICATED_PACKETS: usize = 2;
const UNKNOWN_PROTOCOL: &[u8] = b"sekiro unknown protocol";
const NOT_FOUND: &str = "unknown path: this port serves /business/invoke, /business/groupList, \
    /business/clientQueue and /business/register\n";

/// Serves the listener until the node drains, and then until all of its connections have ended.
pub(crate) async fn serve(incoming: Incoming, sekiro: Sekiro) {
    let Sekiro { calls, router, view, admission, settings, stop } = sekiro;
    let admission = admission.for_sekiro();
    let (limits, max_payload_bytes) = (settings.connections, settings.calls.max_payload_bytes);
    // Sekiro clients close a connection after a minute of silence.
    let heartbeat = settings.websocket_heartbeat.min(SEKIRO_HEARTBEAT);
    let devices = Devices {
        bridge: DeviceBridge::new(router.clone(), limits.devices, heartbeat)
            .with_transport(TransportKind::Sekiro),
        admission: admission.clone(),
        view: view.clone(),
        capacity: settings.sekiro.capacity.clone(),
        message_bytes: max_payload_bytes + MESSAGE_OVERHEAD_BYTES,
    };
    let origins = admission.origins().clone();
    let packet_bytes = devices.message_bytes + HEAD_BYTES;
    let callers = Callers {
        calls,
        router,
        view,
        admission,
        max_payload_bytes,
        packet_bytes,
        unauthenticated_bytes: Arc::new(Semaphore::new(UNAUTHENTICATED_PACKETS * packet_bytes)),
        request_timeout: limits.request_timeout,
    };
    let halves = Halves { callers, devices };
    let routes = Routes::new()
        .fallback(route)
        .with_state(halves.clone())
        .layer(from_fn_with_state(origins, browsers::inform));
    let (open, mut closed) = mpsc::channel(1);
    let clients = PacketClients { halves, stop: stop.clone(), open };
    let incoming =
        incoming.sorted(move |connection| sort(connection, clients.clone(), limits.headers_bytes as usize));
    let options = ServerOptions {
        limits,
        streams: Some(limits.streams),
        frame_bytes: FRAME_BYTES,
        unsent_bytes: None,
        stream_window_bytes: STREAM_WINDOW_BYTES,
        keepalive: KEEPALIVE_INTERVAL,
        inline: &[],
        idle: HTTP1_IDLE_TIMEOUT,
        retirement: None,
    };
    listener::serve(incoming, routes, options, stop).await;
    closed.recv().await;
}

/// Dispatches a connection by protocol. Returns it if it is HTTP, for hyper to serve.
async fn sort(
    mut connection: Connection,
    clients: PacketClients,
    headers_bytes: usize,
) -> Option<Connection> {
    let first = connection.first_bytes().await.ok()?;
    match Protocol::of(first) {
        Protocol::Http => return request_line::escape_first(connection, headers_bytes).await,
        Protocol::Packets => drop(tokio::spawn(clients.serve(connection))),
        Protocol::Unknown => {
            // Ignore errors: the client may already be gone.
            let _ = connection.write_all(UNKNOWN_PROTOCOL).await;
            let _ = connection.shutdown().await;
        }
    }
    None
}

impl PacketClients {
    async fn serve(self, connection: Connection) {
        let Self { halves: Halves { callers, devices }, stop, open: _open } = self;
        let peer = connection.peer().clone();
        let client = Client::at(peer.address);
        // Start with a small packet size limit. The caller and device handlers raise it once the
        // client is authenticated.
        let codec = PacketCodec::new(UNAUTHENTICATED_MESSAGE_BYTES);
        let mut packets = Framed::with_capacity(connection, codec, WEBSOCKET_READ_BYTES);
        let first = match packets.next().await {
            Some(Ok(Inbound::Packet(first))) => first,
            Some(Ok(Inbound::Oversized(first))) => {
                return client.warn_closed(format_args!(
                    "the first packet has {} bytes, the limit is {UNAUTHENTICATED_MESSAGE_BYTES}",
                    first.bytes
                ));
            }
            Some(Err(PacketError::Io(error))) => {
                return tracing::debug!(%error, "failed to read the first packet of a Sekiro client");
            }
            Some(Err(error)) => return client.warn_closed(error),
            None => return,
        };
        peer.budget.mark_active();
        if first.kind == kind::CALLER {
            return callers.serve_packets(packets, peer, stop).await;
        }
        match devices::registration(&first) {
            Some(registration) => devices.register_packets(packets, peer, registration).await,
            None => client.warn_closed("the first packet is not a registration with a group and a client id"),
        }
    }
}

async fn route(State(halves): State<Halves>, request: Request) -> Response {
    let path = request.uri().path();
    if REGISTER_PATHS.contains(&path) {
        return halves.devices.register_page(request).await;
    }
    if path == WEB_CLIENT_PATH {
        return ([(CONTENT_TYPE, "text/javascript; charset=utf-8")], WEB_CLIENT).into_response();
    }
    let path = path.to_ascii_lowercase();
    match path.strip_prefix("/business/").or_else(|| path.strip_prefix("/business-demo/")) {
        Some("invoke") => halves.callers.invoke_page(request).await,
        Some("grouplist") => halves.callers.groups_page(request).await,
        Some("clientqueue") => halves.callers.clients_page(request).await,
        _ => (StatusCode::NOT_FOUND, NOT_FOUND).into_response(),
    }
}
