//! Shows nodes, devices and calls as tables.

use std::time::Duration;

use anyhow::Context;
use rollcall_proto::api::{
    Device, GetClusterRequest, GetClusterResponse, ListDevicesRequest, ListNodesRequest, Node, NodeRole,
    NodeState, cluster_service_client::ClusterServiceClient, registry_service_client::RegistryServiceClient,
};

use super::{
    children::Children,
    demo_calls::DemoCall,
    demo_devices::GROUP,
    formation::{channel, quick},
    layout::{Layout, NodePorts},
    terminal::Terminal,
};
use crate::table::{self, Row};

/// The cluster and its demo devices, as reported by one node.
#[derive(Debug)]
pub(super) struct Overview {
    pub(super) cluster: GetClusterResponse,
    nodes: Vec<Node>,
    devices: Vec<Device>,
}

impl Overview {
    /// Returns the id of each connected device and the name of the node that it is connected to.
    pub(super) fn held(&self) -> impl Iterator<Item = (&str, &str)> {
        self.devices.iter().filter_map(|device| {
            device.session.as_ref().map(|session| (device.device_id.as_str(), session.node.as_str()))
        })
    }

    /// Finds the node that follows `node` in name order, wrapping around at the end. Returns the id
    /// of a device connected to that node, and the node's name.
    pub(super) fn held_after(&self, node: &str) -> Option<(&str, &str)> {
        let names: Vec<_> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        let at = names.iter().position(|name| *name == node)?;
        let next = names[(at + 1) % names.len()];
        self.held().find(|(_, holder)| *holder == next)
    }
}

/// Fetches an overview from the first node that responds.
pub(super) async fn fetch(layout: &Layout) -> anyhow::Result<Overview> {
    let mut last = None;
    for node in &layout.nodes {
        match fetch_from(node).await {
            Ok(overview) => return Ok(overview),
            Err(error) => last = Some(error),
        }
    }
    Err(last.context("there are no nodes to query")?)
}

async fn fetch_from(node: &NodePorts) -> anyhow::Result<Overview> {
    let channel = channel(node)?;
    let mut client = ClusterServiceClient::new(channel.clone());
    let cluster = client.get_cluster(quick(GetClusterRequest {})).await?.into_inner();
    let nodes = client.list_nodes(quick(ListNodesRequest::default())).await?.into_inner().nodes;
    let request = ListDevicesRequest { group: GROUP.into(), ..Default::default() };
    let devices =
        RegistryServiceClient::new(channel).list_devices(quick(request)).await?.into_inner().devices;
    Ok(Overview { cluster, nodes, devices })
}

/// Formats the table of nodes.
pub(super) fn nodes(
    overview: &Overview,
    layout: &Layout,
    children: &Children,
    terminal: &Terminal,
) -> String {
    let header = ["NODE", "ROLE", "STATE", "PID", "API", "DEVICES", "PEERS", "HTTP"];
    let mut rows = Vec::new();
    for node in &overview.nodes {
        let pid = children.pid(&node.name).map_or("-".to_owned(), |pid| pid.to_string());
        let ports = layout.nodes.iter().find(|ports| ports.name == node.name);
        let port = |of: fn(&NodePorts) -> u16| {
            ports.map_or("-".to_owned(), |ports| format!("127.0.0.1:{}", of(ports)))
        };
        rows.push(Row::new([
            node.name.clone(),
            role(node.role()).to_owned(),
            state(node.state()).to_owned(),
            pid,
            port(|ports| ports.api),
            port(|ports| ports.device),
            port(|ports| ports.peer),
            port(|ports| ports.http),
        ]));
    }
    titled(&format!("Nodes of cluster {}", overview.cluster.cluster_id), &header, rows, terminal)
}

/// Formats the table of devices and the nodes that they are attached to.
pub(super) fn devices(overview: &Overview, terminal: &Terminal) -> String {
    let header = ["DEVICE", "GROUP", "HELD BY", "EPOCH", "ACTIONS"];
    let mut rows = Vec::new();
    for device in &overview.devices {
        let session = device.session.as_ref();
        rows.push(Row::new([
            device.device_id.clone(),
            device.groups.join(" "),
            session.map_or("-".to_owned(), |session| session.node.clone()),
            session.map_or("-".to_owned(), |session| session.epoch.to_string()),
            session.map_or("-".to_owned(), |session| session.actions.join(" ")),
        ]));
    }
    titled("Devices", &header, rows, terminal)
}

/// Formats the table of demo calls.
pub(super) fn calls(calls: &[DemoCall], terminal: &Terminal) -> String {
    let header = ["ROUTE", "REPLY", "TIME", "IN CLUSTER", "ON DEVICE"];
    let mut rows = Vec::new();
    for call in calls {
        rows.push(Row::new([
            call.route.join(" → "),
            call.reply.clone(),
            milliseconds(Some(call.took)),
            milliseconds(duration(call.timings.total.as_ref())),
            milliseconds(duration(call.timings.device.as_ref())),
        ]));
    }
    titled("One call through every node, to a device that another node holds", &header, rows, terminal)
}

fn titled(title: &str, header: &[&str], rows: Vec<Row>, terminal: &Terminal) -> String {
    let rows: String = table::lines(header.iter().copied(), rows).map(|line| format!("  {line}\n")).collect();
    format!("\n{}\n{rows}", terminal.bold(title))
}

fn role(role: NodeRole) -> &'static str {
    match role {
        NodeRole::Leader => "leader",
        NodeRole::Voter => "voter",
        NodeRole::Learner => "learner",
        NodeRole::Unspecified => "-",
    }
}

fn state(state: NodeState) -> &'static str {
    match state {
        NodeState::Up => "up",
        NodeState::Down => "down",
        NodeState::Draining => "draining",
        NodeState::Unspecified => "-",
    }
}

fn duration(wire: Option<&prost_types::Duration>) -> Option<Duration> {
    wire.and_then(|duration| Duration::try_from(*duration).ok())
}

fn milliseconds(duration: Option<Duration>) -> String {
    duration.map_or("-".to_owned(), |duration| format!("{:.2} ms", duration.as_secs_f64() * 1_000.0))
}
