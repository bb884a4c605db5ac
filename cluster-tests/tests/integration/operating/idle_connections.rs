//! Tests that a node does not close an idle HTTP/1.1 connection while its caller may still reuse it.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, retry_if_stalled, wait_until,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::sleep,
};

/// Longer than a node without a successor keeps an idle connection open, and shorter than callers keep it.
const IDLE_TIME: Duration = Duration::from_millis(2_500);

/// A kept-alive connection.
struct Caller {
    stream: TcpStream,
    payload: String,
}

impl Caller {
    /// Returns a connection for small calls and one for large calls, which the node serves differently.
    async fn of_both_kinds(node: &Node) -> anyhow::Result<Vec<Self>> {
        let mut callers = Vec::new();
        for bytes in [1, 100_000] {
            let stream = TcpStream::connect((node.addresses.host, node.addresses.api)).await?;
            let mut caller = Self { stream, payload: "x".repeat(bytes) + "end" };
            caller.call().await?;
            callers.push(caller);
        }
        Ok(callers)
    }

    /// Makes a call, and returns whether its response announces a close.
    async fn call(&mut self) -> anyhow::Result<bool> {
        let (host, length) = (self.stream.peer_addr()?, self.payload.len());
        let head =
            format!("POST /v1/groups/idle/actions/echo HTTP/1.1\r\nhost: {host}\r\ncontent-length: {length}");
        self.stream.write_all(format!("{head}\r\n\r\n{}", self.payload).as_bytes()).await?;
        let mut response = Vec::new();
        while !response.ends_with(self.payload.as_bytes()) {
            let read = self.stream.read_buf(&mut response).await?;
            ensure!(read > 0, "the connection closed after {:?}", String::from_utf8_lossy(&response));
        }
        Ok(String::from_utf8(response)?.contains("\r\nconnection: close\r\n"))
    }

    async fn makes_last_call(mut self) -> anyhow::Result<()> {
        ensure!(self.call().await?, "the response does not announce the close");
        ensure!(self.stream.read(&mut [0]).await? == 0, "the connection is still in use");
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_node_serves_the_next_call_on_an_idle_connection() -> anyhow::Result<()> {
    retry_if_stalled(reuse_during_a_drain).await
}

async fn reuse_during_a_drain() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (_, leaving, other) = cluster.leader_and_two_others().await?;
    let _device = DeviceBuilder::new("idle", "idle").attach(&[other.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let callers = Caller::of_both_kinds(&leaving).await?;
    let _never_reused = Caller::of_both_kinds(&leaving).await?;
    let reuse = async {
        wait_until("the node refuses connections", HEAL_TIMEOUT, async || {
            let connected = TcpStream::connect((leaving.addresses.host, leaving.addresses.api)).await;
            ensure!(connected.is_err(), "the node still accepts connections");
            Ok(())
        })
        .await?;
        sleep(IDLE_TIME).await;
        futures::future::try_join_all(callers.into_iter().map(Caller::makes_last_call)).await
    };
    let (status, reused) = tokio::join!(leaving.stop(), reuse);
    reused?;
    ensure!(status?.success(), "the node did not stop cleanly");
    leaving.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_outlives_its_maximum_age_until_the_next_call() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("max-connection-age", "3s").start().await?;
    let _device = DeviceBuilder::new("idle", "idle").attach(&[cluster.nodes[0].device_url()]).await?;
    let callers = Caller::of_both_kinds(&cluster.nodes[0]).await?;
    sleep(Duration::from_secs(3) + IDLE_TIME).await;
    for caller in callers {
        caller.makes_last_call().await?;
    }
    cluster.finish().await
}
