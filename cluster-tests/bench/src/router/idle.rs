//! Measures the memory per idle device as the growth of its node's resident set.

use anyhow::Context;
use clap::{Args, ValueEnum};
use rollcall_cluster_tests::{RawDevice, RawProfile};
use tokio::task::JoinSet;

use super::{
    figures::{PER_CONNECTION, PER_DEVICE, PER_WEBSOCKET},
    memory,
    setup::Setup,
    websockets,
};
use crate::{
    children::{Helper, parent_gone, send},
    limits::{CONNECTING, IDLE_CONNECTIONS, SHARED_CONNECTIONS, SLOTS},
    report::Report,
};

/// Measures each kind of connection once. The kind that needs the least memory goes first: a node
/// reuses freed memory, so an earlier, larger measurement would hide its growth.
pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let nodes = &setup.cluster.nodes;
    let (shared, own) = (SHARED_CONNECTIONS * SLOTS as usize, IDLE_CONNECTIONS);
    for (name, node, url, sharing, count) in [
        (PER_DEVICE, &nodes[2], nodes[2].device_url(), Sharing::Many, shared),
        (PER_CONNECTION, &nodes[2], nodes[2].device_url(), Sharing::One, own),
        (PER_WEBSOCKET, &nodes[1], websockets::url(&nodes[1]), Sharing::One, own),
    ] {
        if !setup.wants(name) {
            continue;
        }
        let before = memory::of(node)?;
        let mode = sharing
            .to_possible_value()
            .context("the sharing mode has no command-line name")?
            .get_name()
            .to_owned();
        let mut devices = Helper::start(&["idle-devices".to_owned(), url, mode])?;
        devices.expect("attached").await?;
        report.add(name, (memory::of(node)? - before) / count as f64);
        devices.kill().await?;
    }
    Ok(())
}

/// How many devices a connection carries.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum Sharing {
    /// One device per connection.
    One,
    /// The maximum number of devices per connection.
    Many,
}

/// The devices to connect.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URL of the node's device listener.
    server: String,
    /// How many devices a connection carries.
    sharing: Sharing,
}

/// Connects the devices, then responds to pings until the parent exits.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let (connections, slots) = match options.sharing {
        Sharing::One => (IDLE_CONNECTIONS, 1),
        Sharing::Many => (SHARED_CONNECTIONS, SLOTS),
    };
    let (mut opening, mut open) = (JoinSet::new(), 0);
    let mut left = 0..connections;
    while open < connections {
        while opening.len() < CONNECTING && left.next().is_some() {
            opening.spawn(connect(options.server.clone(), slots));
        }
        let mut device: RawDevice =
            opening.join_next().await.context("no connection attempt is pending")???;
        open += 1;
        tokio::spawn(
            async move { while device.recv_within(FOREVER).await.is_ok_and(|frame| frame.is_some()) {} },
        );
    }
    send("attached");
    parent_gone().await;
    Ok(())
}

const FOREVER: std::time::Duration = std::time::Duration::from_secs(24 * 60 * 60);

async fn connect(server: String, slots: u32) -> anyhow::Result<RawDevice> {
    let mut device = RawDevice::handshake(&server).await?;
    for slot in 1..=slots {
        device.attach(slot, &RawProfile::new(&format!("idle-{:x}", rand::random::<u64>()), "idle")).await?;
    }
    Ok(device)
}
