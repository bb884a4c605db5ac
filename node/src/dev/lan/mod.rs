//! `rollcall dev --lan`: lets devices on the local network connect, with a token.
//!
//! The nodes still listen only on 127.0.0.1. This process listens on one address of the local
//! network, where it relays the device and MQTT ports to the nodes and serves the page for phones.
//! The API and peer ports, which need no credentials, are never exposed.

pub(super) mod address;
pub(super) mod guide;
mod page;
mod relay;

use std::{
    net::Ipv4Addr,
    path::Path,
    sync::{Arc, atomic::AtomicBool},
};

use anyhow::{Context, ensure};
use rollcall_proto::api::{GetAccessRulesRequest, cluster_service_client::ClusterServiceClient};
use sha2::{Digest, Sha256};
use tokio::{
    net::{TcpListener, TcpStream},
    task::JoinSet,
    time::sleep,
};

use self::relay::Relay;
use super::{
    access_rules::{self, DeviceToken},
    formation::{channel, quick},
    layout::Layout,
    limits,
    terminal::Terminal,
};

/// The listeners on the local network. Dropping this closes them and their connections.
pub(super) struct Lan {
    address: Ipv4Addr,
    pub(super) token: DeviceToken,
    _listeners: JoinSet<()>,
}

impl Lan {
    /// Creates the token and the access rules in `home`, and starts listening on `address`.
    pub(super) async fn open(
        address: Ipv4Addr,
        layout: &Layout,
        home: &Path,
        terminal: &Terminal,
    ) -> anyhow::Result<Self> {
        let token = access_rules::create_for_lan(home)?;
        let listen = async |port| {
            let bound = TcpListener::bind((address, port)).await;
            bound.with_context(|| format!("cannot listen on {address}:{port}; choose another --port"))
        };
        let mut listeners = JoinSet::new();
        let routes = page::routes(layout);
        let serve = move |client| page::serve(client, routes.clone());
        listeners.spawn(accept(listen(layout.page).await?, serve));
        let warned = Arc::new(AtomicBool::new(false));
        for node in &layout.nodes {
            for port in [node.device, node.mqtt] {
                let relay = Relay { node: node.clone(), terminal: terminal.clone(), warned: warned.clone() };
                listeners.spawn(accept(listen(port).await?, move |client| relay.clone().carry(client)));
            }
        }
        Ok(Self { address, token, _listeners: listeners })
    }

    /// Fails if rules that were stored in an earlier run would refuse the token.
    pub(super) async fn check_stored_rules(&self, layout: &Layout) -> anyhow::Result<()> {
        let mut client =
            ClusterServiceClient::new(channel(layout.nodes.first().context("there are no nodes")?)?);
        let stored = client.get_access_rules(quick(GetAccessRulesRequest {})).await?.into_inner().text;
        ensure!(
            stored.is_empty() || stored.contains(&format!("{:x}", Sha256::digest(&self.token.secret))),
            "the access rules stored in this cluster lack the token of --lan: start without --lan and run \
             `rollcall access clear`, or use another --data-dir"
        );
        Ok(())
    }
}

/// Runs `serve` for each connection. Connections beyond the limit are closed.
async fn accept<F>(listener: TcpListener, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output: Send + 'static> + Send + 'static,
{
    let mut connections = JoinSet::new();
    loop {
        let accepted = listener.accept().await;
        while connections.try_join_next().is_some() {}
        match accepted {
            Ok((client, _)) if connections.len() < limits::LAN_CONNECTIONS => {
                connections.spawn(serve(client));
            }
            Ok(_) => {}
            // Do not spin while the process is out of file descriptors.
            Err(_) => sleep(limits::POLL_INTERVAL).await,
        }
    }
}
