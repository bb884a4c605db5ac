//! Tests streamed replies while the node that reads them for an HTTP or gRPC caller is stopping.

use std::time::Duration;

use anyhow::{Context, ensure};
use http_body_util::BodyExt;
use hyper::client::conn::http2::handshake;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rollcall_cluster_tests::{
    ClusterPlan, HEAL_TIMEOUT, StreamCaller, StreamingDevice, call, pattern, wait_until,
};
use rollcall_proto::api::InvokeRequest;
use tokio::{
    io::{AsyncWriteExt, copy, duplex, split},
    net::TcpStream,
    time::sleep,
};

use super::streamed_replies::attach;

/// More than the buffers between a handler and its caller can hold.
const BYTES: usize = 20 * 1024 * 1024;

/// Waits until the handler is paused. The node then has no read in flight.
async fn until_paused(device: &StreamingDevice) -> anyhow::Result<()> {
    wait_until("the handler has paused", HEAL_TIMEOUT, async || {
        let before = device.produced();
        sleep(Duration::from_millis(500)).await;
        ensure!(
            (1..BYTES).contains(&before) && device.produced() == before,
            "it had produced {before} bytes"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_for_a_paused_reader() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "60s").start().await?;
    let (node, device) = (&cluster.nodes[0], attach(&cluster, "paused").await?);
    let reader = StreamCaller::Grpc.open(node, ["paused", "pattern", &BYTES.to_string()]).await?;
    until_paused(&device).await?;
    let read = async {
        // An idle node exits within this time.
        sleep(Duration::from_secs(2)).await;
        reader.rest().await
    };
    let (_, bytes) = tokio::try_join!(node.stop(), read)?;
    ensure!(bytes == pattern(BYTES), "the bytes differ");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn end_of_a_drain_stops_the_handlers_of_its_streams() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "4s").start().await?;
    let node = &cluster.nodes[0];
    let (mut endless, paused) = (attach(&cluster, "endless").await?, attach(&cluster, "paused").await?);
    let mut reader = StreamCaller::Grpc.open(node, ["endless", "feed", "one"]).await?;
    let feed = endless.next_feed().await?;
    reader.expect("one").await?;
    let _paused_reader = StreamCaller::Grpc.open(node, ["paused", "pattern", &BYTES.to_string()]).await?;
    until_paused(&paused).await?;

    node.stop().await?;
    let failure = reader.failure().await?;
    ensure!(failure.contains("SHUTTING_DOWN"), "{failure}");
    feed.stopped().await?;
    // The device has a capacity of 1.
    cluster.nodes[1].api()?.call(InvokeRequest { payload: "1".into(), ..call("paused", "pattern") }).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_until_an_http2_caller_has_closed_its_connection() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(3).flag("drain-grace", "60s").start().await?;
    let (node, mut device) = (&cluster.nodes[0], attach(&cluster, "behind").await?);
    let url = node.api_url();
    let mut socket = TcpStream::connect(url.trim_start_matches("http://")).await?;
    // The client talks through a pipe, so that the socket stays open after it has finished.
    let (client_end, pipe) = duplex(64 * 1024);
    let (mut sender, connection) = handshake(TokioExecutor::new(), TokioIo::new(client_end)).await?;
    tokio::spawn(connection);
    let relay = async {
        let ((mut from_node, mut to_node), (mut from_client, mut to_client)) = (socket.split(), split(pipe));
        drop(tokio::join!(copy(&mut from_node, &mut to_client), copy(&mut from_client, &mut to_node)));
        // A slow client would still be reading its socket's buffer, and sending window updates.
        for _ in 0..12 {
            sleep(Duration::from_millis(500)).await;
            to_node.write_u8(0).await.context("the node has reset the connection")?;
        }
        anyhow::Ok(to_node.shutdown().await?)
    };
    let read = async {
        let request = hyper::Request::post(format!("{url}/v1/groups/behind/actions/feed?stream=true"));
        let body = sender.send_request(request.body("one".to_owned())?).await?.into_body();
        let feed = device.next_feed().await?;
        let finish = async {
            wait_until("the node has sent GOAWAY", HEAL_TIMEOUT, async || {
                let probe = hyper::Request::get(&url).body(String::new())?;
                ensure!(sender.clone().send_request(probe).await.is_err());
                Ok(())
            })
            .await?;
            drop(feed);
            ensure!(body.collect().await?.to_bytes() == "one");
            Ok(())
        };
        tokio::try_join!(node.stop(), finish)
    };
    tokio::try_join!(relay, read)?;
    cluster.finish().await
}
