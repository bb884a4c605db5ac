//! Sends one call through each node to a device that is connected to a different node.

use std::time::{Duration, Instant};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_proto::api::{InvokeRequest, Timings, invoke_service_client::InvokeServiceClient};

use super::{
    demo_devices::GROUP,
    formation::channel,
    layout::{Layout, NodePorts},
    limits,
    overview::Overview,
};

/// A finished call.
#[derive(Debug)]
pub(super) struct DemoCall {
    /// The nodes that the call passed through, followed by the device.
    pub(super) route: Vec<String>,
    pub(super) reply: String,
    /// The round-trip time measured by this process.
    pub(super) took: Duration,
    /// The timings reported by the cluster.
    pub(super) timings: Timings,
}

/// Sends the calls and checks that each reply came from the expected device, through the node that
/// the device is attached to.
pub(super) async fn call_through_every_node(
    layout: &Layout,
    overview: &Overview,
) -> anyhow::Result<Vec<DemoCall>> {
    let mut made = Vec::new();
    for node in &layout.nodes {
        let (device_id, holder) = overview
            .held_after(&node.name)
            .with_context(|| format!("no device is attached to the node after {}", node.name))?;
        made.push(call(node, device_id, holder).await?);
    }
    Ok(made)
}

async fn call(node: &NodePorts, device_id: &str, holder: &str) -> anyhow::Result<DemoCall> {
    let mut client = InvokeServiceClient::new(channel(node)?);
    let payload = Bytes::from(format!("hello from {}", node.name));
    // Warm up the connection, so that its setup time is not measured.
    client.invoke(echo(device_id, Bytes::new())).await.ok();
    let begun = Instant::now();
    let answer = client.invoke(echo(device_id, payload.clone())).await;
    let took = begun.elapsed();
    let answer =
        answer.with_context(|| format!("failed to call {device_id} through {}", node.name))?.into_inner();
    ensure!(answer.payload == payload, "{device_id} echoed {:?}", answer.payload);
    ensure!(answer.device_id == device_id, "{} replied instead of {device_id}", answer.device_id);
    ensure!(answer.node == holder, "{device_id} replied through {}, but its holder is {holder}", answer.node);
    let mut route = vec![node.name.clone(), answer.node, answer.device_id];
    route.dedup();
    let reply = String::from_utf8_lossy(&answer.payload).into_owned();
    Ok(DemoCall { route, reply, took, timings: answer.timings.unwrap_or_default() })
}

fn echo(device_id: &str, payload: Bytes) -> tonic::Request<InvokeRequest> {
    let mut request = tonic::Request::new(InvokeRequest {
        group: GROUP.into(),
        action: "echo".into(),
        device_id: device_id.into(),
        payload,
        ..Default::default()
    });
    request.set_timeout(limits::CALL_TIMEOUT);
    request
}
