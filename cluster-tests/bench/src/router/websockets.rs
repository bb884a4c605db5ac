//! Compares the call throughput of one device over WebSocket and over gRPC. Neither uses the agent
//! library, so only the transport differs.

use anyhow::Context;
use clap::Args;
use rollcall_cluster_tests::{Node, RawDevice, RawProfile};
use rollcall_proto::device::{attach_request::Frame as Up, attach_response::Frame as Down};
use rollcall_testkit::device::echo;

use super::{
    figures::{BY_GRPC, BY_WEBSOCKET},
    setup::Setup,
    unary::{self, UnaryCaller},
};
use crate::{
    children::{Helper, send},
    limits::{CALLERS, DEVICE_CAPACITY, SAMPLE},
    load,
    report::Report,
};

/// Returns the WebSocket URL of the node's device listener.
pub(super) fn url(node: &Node) -> String {
    node.device_url().replacen("http", "ws", 1)
}

pub(super) async fn measure(setup: &Setup, report: &mut Report) -> anyhow::Result<()> {
    let node = &setup.cluster.nodes[0];
    for (name, url) in [(BY_GRPC, node.device_url()), (BY_WEBSOCKET, url(node))] {
        let group = format!("plain-{:x}", rand::random::<u64>());
        let mut device = Helper::start(&["plain-device".to_owned(), url, group.clone()])?;
        device.expect("attached").await?;
        let (request, connections) = (unary::echo(&group), setup.connections.ours);
        let callers = UnaryCaller::many(&setup.entry, &request, CALLERS, connections).await?;
        report.add(name, load::rate(callers, SAMPLE).await?);
        device.kill().await?;
    }
    Ok(())
}

/// The device to attach.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// URL of the node's device listener.
    server: String,
    /// Group of the device, also used as its ID.
    group: String,
}

/// Echoes every call until the process is killed.
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let profile = RawProfile::new(&options.group, &options.group).capacity(DEVICE_CAPACITY);
    let (mut device, _) = RawDevice::attached(&options.server, &profile).await?;
    send("attached");
    while let Some((slot, frame)) = device.next().await? {
        let Down::Call(call) = frame else { continue };
        device.send(slot, Up::Result(echo(*call).into())).context("the connection to the node is closed")?;
    }
    Ok(())
}
