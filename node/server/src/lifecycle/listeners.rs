//! Binds the node's ports and the `rollcall prestop` socket.
//!
//! Everything is bound up front, so that an unavailable address is detected before anything else
//! starts. The API and device ports only start listening once the node has joined. Until then,
//! clients get an immediate connection refusal and try another node.

use std::{io, net::SocketAddr};

use rollcall_registry::model::node::Addresses as Advertised;
use thiserror::Error;
use tokio::net::{TcpListener, TcpSocket, UnixListener};

use super::prestop_socket;
use crate::{
    config::{Addresses, HostPort, Listeners, table, table::Setting},
    limits::LISTEN_BACKLOG,
};

/// A listener could not be opened.
#[derive(Debug, Error)]
#[error("cannot listen on {address} for {audience}: {cause} (set by `{}`, --{} or {})", .setting.key, .setting.flag(), .setting.variable())]
pub struct ListenError {
    /// The kind of client that the listener serves.
    pub audience: &'static str,
    pub address: SocketAddr,
    /// The setting that configures `address`.
    pub setting: &'static Setting,
    pub cause: io::Error,
}

/// A port that is bound but not yet listening.
#[derive(Debug)]
pub struct Port {
    socket: TcpSocket,
    /// The bound address. Its port is never 0.
    pub address: SocketAddr,
    audience: &'static str,
    setting: &'static Setting,
}

impl Port {
    fn bind(
        address: SocketAddr,
        audience: &'static str,
        setting: &'static Setting,
    ) -> Result<Self, ListenError> {
        let bound = || {
            let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
            socket.set_reuseaddr(true)?;
            socket.bind(address)?;
            let address = socket.local_addr()?;
            Ok((socket, address))
        };
        let (socket, address) = bound().map_err(|cause| ListenError { audience, address, setting, cause })?;
        Ok(Self { socket, address, audience, setting })
    }

    /// Starts listening.
    ///
    /// # Errors
    /// Fails if another process has started listening on the address since it was bound.
    pub fn listen(self) -> Result<TcpListener, ListenError> {
        let Self { socket, address, audience, setting } = self;
        socket.listen(LISTEN_BACKLOG).map_err(|cause| ListenError { audience, address, setting, cause })
    }
}

/// All of the node's bound sockets.
#[derive(Debug)]
pub struct Bound {
    pub api: Port,
    pub device: Port,
    pub peer: Port,
    /// Serves health probes and metrics.
    pub http: Port,
    /// `None` if the MQTT listener is disabled.
    pub mqtt: Option<Port>,
    /// `None` if the Sekiro listener is disabled.
    pub sekiro: Option<Port>,
    /// The local socket for `rollcall prestop`.
    pub prestop: Option<UnixListener>,
}

impl Bound {
    /// Binds all configured addresses.
    ///
    /// # Errors
    /// Returns the first address that cannot be bound.
    pub fn bind(listen: &Listeners) -> Result<Self, ListenError> {
        let api = Port::bind(listen.api, "services", &table::API_ADDR)?;
        let device = Port::bind(listen.device, "devices", &table::DEVICE_ADDR)?;
        let peer = Port::bind(listen.peer, "peers", &table::PEER_ADDR)?;
        let http = Port::bind(listen.http, "health and metrics", &table::HTTP_ADDR)?;
        let bind_mqtt = |address| Port::bind(address, "MQTT devices", &table::MQTT_ADDR);
        let mqtt = listen.mqtt.map(bind_mqtt).transpose()?;
        let bind_sekiro = |address| Port::bind(address, "Sekiro clients", &table::SEKIRO_ADDR);
        let sekiro = listen.sekiro.map(bind_sekiro).transpose()?;
        let prestop = prestop_socket::open(http.address).map_err(|cause| ListenError {
            audience: "`rollcall prestop`",
            address: http.address,
            setting: &table::HTTP_ADDR,
            cause,
        })?;
        Ok(Self { api, device, peer, http, mqtt, sekiro, prestop })
    }

    /// Returns the addresses to advertise, with port 0 replaced by the bound port.
    pub fn advertised(&self, addresses: &Addresses) -> Advertised {
        let with_port = |address: &HostPort, port: &Port| {
            let chosen = if address.port == 0 { port.address.port() } else { address.port };
            HostPort { host: address.host.clone(), port: chosen }.to_string()
        };
        Advertised {
            peer: with_port(&addresses.peer, &self.peer),
            api: with_port(&addresses.api, &self.api),
            device: addresses
                .device
                .as_ref()
                .map(|address| with_port(address, &self.device))
                .unwrap_or_default(),
            http: with_port(&addresses.http, &self.http),
        }
    }
}
