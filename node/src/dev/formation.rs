//! Waits for the three nodes to form a cluster, printing progress.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rollcall_proto::api::{
    GetClusterRequest, ListNodesRequest, NodeState, cluster_service_client::ClusterServiceClient,
};
use tokio::time::{Instant, sleep};
use tonic::transport::{Channel, Endpoint};

use super::{
    children::Children,
    layout::{Layout, NodePorts},
    limits,
    terminal::Terminal,
};

/// Waits until every node has a leader and reports all nodes as up.
pub(super) async fn wait(
    layout: &Layout,
    children: &mut Children,
    terminal: &Terminal,
) -> anyhow::Result<()> {
    let formed = until("the cluster has formed", limits::FORM_TIMEOUT, terminal, async || {
        let mut leader = String::new();
        for node in &layout.nodes {
            leader = ready(node, layout).await?;
        }
        Ok(leader)
    });
    let leader = tokio::select! {
        leader = formed => leader?,
        (name, pid, status) = children.one_ended() => bail!("{name} (pid {pid}) exited ({status})"),
    };
    terminal.print_line(format!("cluster formed; the leader is {leader}"));
    Ok(())
}

/// Returns the leader's name if `node` is ready, or an error that describes what is missing.
async fn ready(node: &NodePorts, layout: &Layout) -> anyhow::Result<String> {
    let mut client = ClusterServiceClient::new(channel(node)?);
    let name = &node.name;
    let cluster = client.get_cluster(quick(GetClusterRequest {})).await;
    let cluster = cluster.map_err(|status| status_error(name, &status))?.into_inner();
    ensure!(!cluster.leader.is_empty() && cluster.has_quorum, "{name} has no leader yet");
    let nodes = client.list_nodes(quick(ListNodesRequest::default())).await;
    let nodes = nodes.map_err(|status| status_error(name, &status))?.into_inner().nodes;
    let up = nodes.iter().filter(|node| node.state() == NodeState::Up).count();
    ensure!(up == layout.nodes.len(), "{name} sees {up} of {} nodes up", layout.nodes.len());
    Ok(cluster.leader)
}

fn status_error(name: &str, status: &tonic::Status) -> anyhow::Error {
    match status.code() {
        tonic::Code::Unavailable => anyhow::anyhow!("{name} is not listening yet"),
        code => anyhow::anyhow!("{name} returned {code:?}: {}", status.message()),
    }
}

/// Creates a lazily connected channel to a node's API.
pub(super) fn channel(node: &NodePorts) -> anyhow::Result<Channel> {
    let endpoint = Endpoint::from_shared(node.api_url()).context("invalid API URL")?;
    Ok(endpoint.connect_timeout(limits::STATUS_TIMEOUT).connect_lazy())
}

/// Wraps `message` in a request with a short timeout, because the node may be dead.
pub(super) fn quick<T>(message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.set_timeout(limits::STATUS_TIMEOUT);
    request
}

/// Polls `check` until it succeeds or `timeout` elapses. Prints the reason for waiting when it
/// changes, and periodically otherwise.
pub(super) async fn until<T>(
    what: &str,
    timeout: Duration,
    terminal: &Terminal,
    mut check: impl AsyncFnMut() -> anyhow::Result<T>,
) -> anyhow::Result<T> {
    let begun = Instant::now();
    let (mut last_printed, mut last_printed_at) = (String::new(), begun);
    loop {
        let observed = match check().await {
            Ok(seen) => return Ok(seen),
            Err(observed) => observed,
        };
        if begun.elapsed() > timeout {
            return Err(
                observed.context(format!("gave up after {} s of waiting until {what}", timeout.as_secs()))
            );
        }
        let line = format!("waiting until {what}: {observed:#}");
        if line != last_printed || last_printed_at.elapsed() > limits::STILL_WAITING {
            terminal.print_line(line.clone());
            (last_printed, last_printed_at) = (line, Instant::now());
        }
        sleep(limits::POLL_INTERVAL).await;
    }
}
