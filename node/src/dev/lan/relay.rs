//! Relays a connection from the local network to the same port of a node on 127.0.0.1.
//!
//! The access rules can be edited, or overridden by rules stored in an earlier run. The relay
//! therefore asks the node before each connection whether it still requires credentials of devices.

use std::{
    future::pending,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use ppp::v2::{Builder, Command, Protocol, Version};
use rollcall_proto::api::{WhoAmIRequest, cluster_service_client::ClusterServiceClient};
use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::{self, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
};
use tonic::Code;

use crate::dev::{
    access_rules::LAN_FILE,
    formation::{channel, quick},
    layout::NodePorts,
    limits,
    terminal::Terminal,
};

#[derive(Clone)]
pub(super) struct Relay {
    pub(super) node: NodePorts,
    pub(super) terminal: Terminal,
    /// Whether the user has been told that connections are being refused. All relays share it.
    pub(super) warned: Arc<AtomicBool>,
}

impl Relay {
    /// Carries the connection until the node closes it. Fails if the node is down.
    pub(super) async fn carry(self, client: TcpStream) -> anyhow::Result<()> {
        if self.admits_anyone().await? {
            if !self.warned.swap(true, Ordering::Relaxed) {
                self.terminal.print_line(format!(
                    "refusing connections from the local network, because the access rules let `anyone` \
                     attach: correct {LAN_FILE}, or remove stored rules with `rollcall access clear`"
                ));
            }
            return Ok(());
        }
        self.warned.store(false, Ordering::Relaxed);
        Ok(forward(client).await?)
    }

    async fn admits_anyone(&self) -> anyhow::Result<bool> {
        let mut client = ClusterServiceClient::new(channel(&self.node)?);
        let anyone = match client.who_am_i(quick(WhoAmIRequest {})).await {
            Err(status) if status.code() == Code::Unauthenticated => return Ok(false),
            response => response?.into_inner(),
        };
        Ok(anyone.open || anyone.rules.iter().flat_map(|rule| &rule.may).any(|verb| verb == "attach"))
    }
}

async fn forward(mut client: TcpStream) -> io::Result<()> {
    let local = client.local_addr()?;
    // The nodes expect a PROXY header only from this address, so local devices can connect directly.
    let socket = TcpSocket::new_v4()?;
    socket.bind(SocketAddr::new(local.ip(), 0))?;
    let mut node = socket.connect((Ipv4Addr::LOCALHOST, local.port()).into()).await?;
    client.set_nodelay(true)?;
    node.set_nodelay(true)?;
    let addresses = (client.peer_addr()?, local);
    let header =
        Builder::with_addresses(Version::Two | Command::Proxy, Protocol::Stream, addresses).build()?;
    node.write_all(&header).await?;
    // The node's TCP keepalive reaches only this process, and some MQTT devices send no pings.
    let keepalive = TcpKeepalive::new().with_time(limits::LAN_KEEPALIVE);
    SockRef::from(&client).set_tcp_keepalive(&keepalive)?;

    let (mut from_client, mut to_client) = client.split();
    let (mut from_node, mut to_node) = node.split();
    let upstream = async {
        let _ = io::copy(&mut from_client, &mut to_node).await;
        let _ = to_node.shutdown().await;
        // The node may still send the reason for a refusal.
        pending().await
    };
    tokio::select! {
        copied = io::copy(&mut from_node, &mut to_client) => copied.map(drop),
        never = upstream => never,
    }
}
