//! The MQTT listener (`mqtt_addr`) and its WebSocket route, on which any MQTT 3.1.1 or 5 client is a
//! device. See `docs/devices/mqtt.md`.
//!
//! This is not a broker. A connection is one device, it receives only its own calls, and no message
//! outlives it. The listener acts as the device's agent towards [`crate::devices`]:
//!
//! | MQTT | device protocol |
//! |---|---|
//! | CONNECT, CONNACK | `Attach`, and `Attached` or `AttachRefused` |
//! | PUBLISH to `call/ID/ACTION` | `Call` |
//! | PUBLISH to `reply/ID`, `error/ID` or `busy/ID` | `Result` or `Refused` |
//! | PUBLISH to `request/GROUP/ACTION` with a response topic | a call by the device |
//! | any other PUBLISH, and the will | `Event` |
//! | DISCONNECT from the server | `GoAway`, `Closed` or `Superseded` |
//!
//! This module authenticates a connection. `session` is the sans-I/O state machine that serves it
//! from then on, and `connection` is its I/O loop. `decode` and `encode` hide the differences
//! between the protocol versions, and `socket` those between TCP and WebSocket.

mod call_filter;
mod connection;
mod decode;
mod device_calls;
mod encode;
mod end;
pub mod fuzz;
mod log;
mod packet;
mod registration;
mod reply_memory;
mod session;
mod socket;
mod takeover;
mod tcp_probe;
mod topics;
mod web_route;
mod web_stream;

use std::{convert::Infallible, future::poll_fn, io, net::SocketAddr, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use http::Request;
use rollcall_proto::peer::Receipt;
use rollcall_registry::{
    Registry,
    model::ids::{DeviceKey, InstanceId},
};
use rollcall_router::{Router, connection_instance};
use rollcall_transport::{Incoming, MemoryBudget, Peer};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};
use tokio_util::sync::CancellationToken;

pub(crate) use self::takeover::CloneWatches;
use self::{
    connection::{Device, close},
    decode::Decoder,
    device_calls::DeviceCalls,
    encode::Encoder,
    end::{End, Refusal, RefusalCause},
    log::Client,
    packet::{Connect, Version},
    registration::Registration,
    session::{Options, Session},
    socket::{Socket, poll_read},
    topics::CallId,
};
use crate::{
    access::{Admission, SessionCredential},
    calls::{CallService, policy::command_request_id},
    config::Settings,
    device_commands::DeviceCommands,
    devices::DeviceBridge,
    events::Receipts,
    limits::{LAST_OPENED, MQTT_RESENT_REPLIES},
};

/// The dependencies of the listener.
pub(crate) struct Mqtt {
    pub(crate) router: Router<Registry>,
    pub(crate) admission: Admission,
    pub(crate) calls: CallService,
    pub(crate) commands: DeviceCommands,
    pub(crate) settings: Arc<Settings>,
    /// Whether plaintext connections must be refused, unless they come from a TLS proxy.
    pub(crate) requires_tls: bool,
    pub(crate) clone_watches: CloneWatches,
    pub(crate) receipts: Receipts,
    /// Takes the receipts of a device from the other nodes.
    pub(crate) take_receipts: Box<dyn Fn(DeviceKey) -> BoxFuture<'static, Vec<Receipt>> + Send + Sync>,
    /// The part of the node's budget for large replies that are arriving.
    pub(crate) reply_memory: MemoryBudget,
}

/// Serves the listener until `stop` is cancelled, and then until all of its connections have ended.
pub(crate) async fn serve(mut incoming: Incoming, mqtt: Arc<Mqtt>, stop: CancellationToken) {
    // Every connection holds a clone of the sender, so the channel closes with the last of them.
    let (open, mut closed) = mpsc::channel(1);
    stop.run_until_cancelled(accept(&mut incoming, &mqtt, &open)).await;
    incoming.close();
    // Clients that are still in their TLS handshake get a CONNACK rather than a reset.
    let _ = timeout(LAST_OPENED, accept(&mut incoming, &mqtt, &open)).await;
    drop((incoming, open));
    closed.recv().await;
}

async fn accept(incoming: &mut Incoming, mqtt: &Arc<Mqtt>, open: &mpsc::Sender<Infallible>) {
    while let Some(socket) = incoming.next_connection().await {
        let peer = socket.peer().clone();
        tokio::spawn(Arc::clone(mqtt).handshake(Socket::Left(socket.holding(open.clone())), peer, None));
    }
}

impl Mqtt {
    /// Reads and checks CONNECT, and either refuses the client or starts its session. `upgrade` is the
    /// request that opened a WebSocket.
    async fn handshake(self: Arc<Self>, mut socket: Socket, peer: Peer, upgrade: Option<Request<()>>) {
        let mut client = Client::at(peer.address);
        let mut decoder = Decoder::default();
        let Some(connect) = read_connect(&mut socket, &mut decoder).await else { return };
        let connect = match connect {
            Ok(connect) => connect,
            Err(refusal) => {
                let encoder = decoder.version().map(|version| Encoder::new(version, None));
                return refuse(socket, &client, encoder, refusal).await;
            }
        };
        client.set_id(&connect.client_id);
        let admitted = match self.lacks_tls(&socket) {
            true => Err(RefusalCause::Plaintext
                .because("this listener requires TLS, except from the proxies in `mqtt_tls_proxies`")),
            false => self.admit(&peer, upgrade, &connect).await,
        };
        let (registration, credential) = match admitted {
            Ok(admitted) => admitted,
            Err(refusal) => {
                let encoder = Encoder::new(connect.version, connect.max_packet_bytes);
                return refuse(socket, &client, Some(encoder), refusal).await;
            }
        };
        let keep_alive = self.keep_alive(&connect);
        let bridge = DeviceBridge::new(self.router.clone(), 1, keep_alive);
        let calls = DeviceCalls::new(&peer, credential.clone());
        let node = bridge.with_transport(connect.version.transport()).connect(Some(&peer), credential);
        let options = Options {
            keep_alive,
            max_payload_bytes: self.settings.calls.max_payload_bytes,
            instance: rand::random::<u64>().max(1),
        };
        let key = DeviceKey::new(&registration.namespace, &connect.client_id);
        let mut session = Session::new(connect, registration, decoder, options, Instant::now());
        session.share_receipts(self.receipts.of(&key));
        for command in self.commands.unanswered(&key).iter().rev().take(MQTT_RESENT_REPLIES) {
            let request = &command.request;
            let id =
                CallId::of_idempotent(&command_request_id(command.id), &request.action, &request.payload);
            session.expect_resent_reply(id, command.id);
            if self.commands.begin_resend_wait(command) {
                session.wait_for_resends();
            }
        }
        let gate = self.commands.gate(InstanceId(connection_instance(options.instance)));
        // Spawn a new task, so that the handshake's state does not stay allocated for the life of
        // the connection.
        tokio::spawn(Box::new(Device::new(self, key, socket, session, node, (gate, calls), client)).run());
    }

    fn lacks_tls(&self, socket: &Socket) -> bool {
        // The device port accepts no plaintext if it has a certificate.
        let Socket::Left(connection) = socket else { return false };
        let proxies = &self.settings.security.proxies.mqtt_tls;
        let is_proxy =
            |from: SocketAddr| proxies.iter().any(|proxy| proxy.contains(&from.ip().to_canonical()));
        self.requires_tls
            && !connection.peer().is_encrypted
            && !connection.socket_address().is_some_and(is_proxy)
    }

    async fn admit(
        &self,
        peer: &Peer,
        upgrade: Option<Request<()>>,
        connect: &Connect,
    ) -> Result<(Registration, Option<SessionCredential>), Refusal> {
        let registration = Registration::of(connect)?;
        let token = connect.password.as_deref().filter(|password| !password.is_empty());
        let admitted = match upgrade {
            Some(request) => self.admission.admit_device_of(request, token).await?,
            None => self.admission.admit_device(peer, token).await?,
        };
        Ok((registration, admitted.credential))
    }

    /// Returns the keep-alive interval that applies to a client, or zero if none does. Only MQTT 5
    /// lets a server change the interval. Older clients keep theirs, because common libraries
    /// disable it by default.
    fn keep_alive(&self, connect: &Connect) -> Duration {
        let longest = Duration::from_secs(self.settings.max_heartbeat.as_secs().clamp(1, u16::MAX.into()));
        match connect.version {
            Version::V3 => connect.keep_alive,
            Version::V5 if connect.keep_alive.is_zero() => longest,
            Version::V5 => connect.keep_alive.min(longest),
        }
    }
}

/// Reads the first packet. Returns `None` if the connection closes or times out first.
async fn read_connect(socket: &mut Socket, decoder: &mut Decoder) -> Option<Result<Connect, Refusal>> {
    loop {
        if let Err(error) = poll_fn(|cx| poll_read(socket, cx, |bytes| decoder.extend(bytes))).await {
            if error.kind() == io::ErrorKind::InvalidData {
                return Some(Err(RefusalCause::Malformed.because(error.to_string())));
            }
            tracing::debug!(%error, "failed to read the CONNECT packet of an MQTT client");
            return None;
        }
        if let Some(connect) = decoder.connect().transpose() {
            return Some(connect);
        }
    }
}

/// Reports `refusal` and closes the connection. `encoder` is `None` if the client does not use MQTT.
async fn refuse(socket: Socket, client: &Client, encoder: Option<Encoder>, refusal: Refusal) {
    let mut output = Vec::new();
    if let Some(encoder) = encoder {
        encoder.refuse(&refusal, &mut output);
    }
    let end = End::Refused(refusal);
    client.ended(&end);
    close(socket, &output, &end).await;
}
