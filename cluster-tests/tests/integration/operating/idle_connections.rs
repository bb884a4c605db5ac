//! Tests that a node does not close an idle HTTP/1.1 connection while its caller may still reuse it.

use std::time::Duration;

use anyhow::ensure;
use rollcall_cluster_tests::{
    Cluster, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, StreamingDevice,
    retry_if_stalled, wait_until,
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
    /// Returns connections that have made one call. The node serves small and large calls differently, so
    /// their first and next calls cover both sizes, and the change from one to the other.
    async fn of_all_kinds(node: &Node) -> anyhow::Result<Vec<Self>> {
        let payload = |bytes| "x".repeat(bytes) + "end";
        let mut callers = Vec::new();
        for (first, next) in [(1, 1), (100_000, 100_000), (1, 100_000)] {
            let stream = TcpStream::connect((node.addresses.host, node.addresses.api)).await?;
            let mut caller = Self { stream, payload: payload(first) };
            caller.call().await?;
            callers.push(Self { payload: payload(next), ..caller });
        }
        Ok(callers)
    }

    /// Makes a call, and returns whether its response announces a close.
    async fn call(&mut self) -> anyhow::Result<bool> {
        let payload = self.payload.clone();
        Ok(self.post("echo", &payload).await?.contains("\r\nconnection: close\r\n"))
    }

    /// Returns the response up to the echo of `payload`.
    async fn post(&mut self, action: &str, payload: &str) -> anyhow::Result<String> {
        let (host, length) = (self.stream.peer_addr()?, payload.len());
        let head = format!("POST /v1/groups/idle/actions/{action} HTTP/1.1\r\nhost: {host}");
        self.stream
            .write_all(format!("{head}\r\ncontent-length: {length}\r\n\r\n{payload}").as_bytes())
            .await?;
        self.read_until(payload).await
    }

    async fn read_until(&mut self, text: &str) -> anyhow::Result<String> {
        let mut response = Vec::new();
        while !String::from_utf8_lossy(&response).contains(text) {
            let read = self.stream.read_buf(&mut response).await?;
            ensure!(read > 0, "the connection closed after {:?}", String::from_utf8_lossy(&response));
        }
        Ok(String::from_utf8(response)?)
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
    let callers = Caller::of_all_kinds(&leaving).await?;
    let never_reused = Caller::of_all_kinds(&leaving).await?;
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
    for mut caller in never_reused {
        let last = caller.read_until("NOT_EXECUTED\"}").await?;
        ensure!(last.starts_with("HTTP/1.1 408 ") && caller.stream.read(&mut [0]).await? == 0, "{last}");
    }
    leaving.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn draining_node_serves_the_call_that_follows_a_long_stream() -> anyhow::Result<()> {
    retry_if_stalled(reuse_after_a_stream).await
}

async fn reuse_after_a_stream() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let (_, leaving, other) = cluster.leader_and_two_others().await?;
    let mut device = StreamingDevice::attach("idle", "idle", &[other.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    let mut caller = Caller::of_all_kinds(&leaving).await?.remove(0);
    caller.post("feed?stream=true", "first piece").await?;
    let feed = device.next_feed().await?;
    let reuse = async {
        // Outlast the time for which the node keeps idle connections.
        sleep(3 * IDLE_TIME).await;
        drop(feed);
        caller.read_until("0\r\n\r\n").await?;
        sleep(IDLE_TIME).await;
        caller.makes_last_call().await
    };
    tokio::try_join!(leaving.stop(), reuse)?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connection_outlives_its_maximum_age_until_the_next_call() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("max-connection-age", "3s").start().await?;
    let _device = DeviceBuilder::new("idle", "idle").attach(&[cluster.nodes[0].device_url()]).await?;
    let callers = Caller::of_all_kinds(&cluster.nodes[0]).await?;
    sleep(Duration::from_secs(3) + IDLE_TIME).await;
    for caller in callers {
        caller.makes_last_call().await?;
    }
    cluster.finish().await
}
