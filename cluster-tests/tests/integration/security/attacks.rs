//! Tests HTTP/2 and TLS abuse against every listener of a node. The node must reject or disconnect
//! the attacker while other calls continue.

use std::{ops::Range, time::Duration};

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rollcall_cluster_tests::{
    BackgroundCaller, ClusterPlan, DeviceBuilder, HEAL_TIMEOUT, Node, SharedCluster,
    clients::raw_http2::{CALM, END_HEADERS, END_STREAM, Kind, PREFACE, RawHttp2, frame, header, headers},
    counted,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpSocket, TcpStream},
    task::JoinSet,
    time::timeout,
};

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(1));

/// Longer than all of the node's timeouts that can end an attacker's connection: the timeout for
/// the first request, the keepalive interval and the keepalive response timeout.
const TIMEOUT: Duration = Duration::from_secs(120);
const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";
const STREAM: &str = "/rollcall.v1.InvokeService/InvokeStream";
const ATTACH: &str = "/rollcall.device.v1.DeviceService/Attach";
const VOTE: &str = "/rollcall.peer.v1.RaftService/Vote";
const FRAMES: usize = 2_000;

/// Runs `attack` against every listener of the shared cluster while a background caller makes
/// calls.
async fn attack(name: &str, attack: impl AsyncFn(u16) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let background = BackgroundCaller::begin(&cluster, name).await?;
    let at = cluster.nodes[0].addresses;
    let listeners = [("services", at.api), ("devices", at.device), ("peers", at.peer), ("pages", at.http)];
    let attacks = listeners.map(async |(listener_name, port)| {
        attack(port).await.with_context(|| format!("check failed on the {listener_name} listener"))
    });
    try_join_all(attacks).await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

/// Sends all `frames` in one burst, and expects the node to close the connection.
async fn expect_close_after(port: u16, frames: &[u8]) -> anyhow::Result<()> {
    let mut raw = RawHttp2::handshake(port).await?;
    raw.flood(frames, 1).await;
    let reason = raw.dismissed(TIMEOUT).await?;
    ensure!(reason == CALM, "connection closed for an unexpected reason: {reason}");
    Ok(())
}

/// Returns the frames of `count` calls that are each cancelled immediately.
fn cancelled_calls(count: u32) -> Vec<u8> {
    let call = |number: u32| {
        let stream = 2 * number + 1;
        let begin = frame(Kind::Headers, END_HEADERS, stream, &headers(INVOKE));
        [begin, frame(Kind::Reset, 0, stream, &8_u32.to_be_bytes())].concat()
    };
    (0..count).flat_map(call).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn mass_cancellation_spares_other_calls_on_the_connection() -> anyhow::Result<()> {
    attack("cancelled", async |port| {
        let mut raw = RawHttp2::handshake(port).await?;
        raw.flood(&cancelled_calls(100), 1).await;
        raw.ping(TIMEOUT).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn rapid_reset_closes_the_connection() -> anyhow::Result<()> {
    attack("reset", async |port| expect_close_after(port, &cancelled_calls(1_000)).await).await?;
    let cluster = CLUSTER.acquire().await?;
    for listener in ["services", "devices", "peers", "pages"] {
        let cut = format!(r#"rollcall_connections_cut_total{{listener="{listener}",why="abuse of HTTP/2"}}"#);
        counted(&cluster.nodes[0], &cut, HEAL_TIMEOUT).await?;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_frame_flood_closes_the_connection() -> anyhow::Result<()> {
    attack("empty", async |port| {
        let begin = frame(Kind::Headers, END_HEADERS, 1, &headers(INVOKE));
        expect_close_after(port, &[begin, frame(Kind::Data, 0, 1, &[]).repeat(200)].concat()).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn continuation_flood_closes_the_connection() -> anyhow::Result<()> {
    attack("continuation", async |port| {
        let mut more = Vec::new();
        for number in 0..3 {
            header(&mut more, &format!("x-{number}"), "y");
        }
        let begin = frame(Kind::Headers, 0, 1, &headers(INVOKE));
        expect_close_after(port, &[begin, frame(Kind::Continuation, 0, 1, &more).repeat(100)].concat()).await
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn ping_and_settings_floods_are_tolerated() -> anyhow::Result<()> {
    // The HTTP/2 library has no limit for PING and SETTINGS frames. It acknowledges each frame
    // before reading more, so a flood costs the sender as much as the node.
    attack("flood", async |port| {
        for flood in [frame(Kind::Ping, 0, 0, &[7; 8]), frame(Kind::Settings, 0, 0, &[])] {
            let mut raw = RawHttp2::handshake(port).await?;
            raw.flood(&flood.repeat(100), FRAMES / 100).await;
            raw.answered(&[Kind::Settings, Kind::Ping], 0, TIMEOUT).await?;
        }
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_headers_are_refused() -> anyhow::Result<()> {
    attack("bomb", async |port| {
        let mut raw = RawHttp2::handshake(port).await?;
        let mut block = headers(INVOKE);
        // Send the header once, then reference it repeatedly with one byte each.
        block.extend([0x40, 1, b'x', 100]);
        block.extend([b'y'; 100]);
        block.extend([0xbe; 8_000]);
        raw.flood(&frame(Kind::Headers, END_HEADERS | END_STREAM, 1, &block), 1).await;
        wait_for(&mut raw).await
    })
    .await
}

/// Waits for a response, a stream reset or the end of the connection.
async fn wait_for(raw: &mut RawHttp2) -> anyhow::Result<()> {
    raw.answered(&[Kind::Headers, Kind::Reset], 1, TIMEOUT).await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_frames_and_messages_are_refused() -> anyhow::Result<()> {
    attack("oversized", async |port| {
        // A frame above the maximum size.
        let mut raw = RawHttp2::handshake(port).await?;
        raw.flood(&frame(Kind::Data, 0, 1, &vec![0; 1 << 20]), 1).await;
        raw.ended(TIMEOUT).await.context("oversized frame should close the connection")?;
        // A message with a declared length of 4 GiB.
        let mut raw = RawHttp2::handshake(port).await?;
        let message = frame(Kind::Data, 0, 1, &[0, 0xff, 0xff, 0xff, 0xff, 1, 2, 3]);
        raw.flood(&[frame(Kind::Headers, END_HEADERS, 1, &headers(INVOKE)), message].concat(), 1).await;
        wait_for(&mut raw).await.context("oversized message should be rejected")
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_writers_and_slow_readers_are_disconnected() -> anyhow::Result<()> {
    // Run the two attacks concurrently, because each mostly waits for timeouts.
    tokio::try_join!(slow_writers(), slow_reader()).map(drop)
}

async fn slow_writers() -> anyhow::Result<()> {
    attack("slow", async |port| {
        let mut silent = Vec::new();
        // Send nothing, a partial connection preface, or a partial request.
        let begun = [&[][..], &PREFACE[..10], b"GET /readyz HTTP/1.1\r\nhost: here\r\n"];
        for buffer in begun.iter().cycle().take(300) {
            let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
            stream.write_all(buffer).await?;
            silent.push(stream);
        }
        // A request whose headers never end.
        let mut slow = RawHttp2::handshake(port).await?;
        let begun = frame(Kind::Headers, END_HEADERS, 1, &headers(INVOKE));
        slow.flood(&begun[..begun.len() - 5], 1).await;
        for mut stream in silent {
            let mut buffer = Vec::new();
            let ended = timeout(TIMEOUT, stream.read_to_end(&mut buffer)).await;
            ended.context("stalled connection was not closed")?.ok();
        }
        slow.ended(TIMEOUT).await.map(drop)
    })
    .await
}

async fn slow_reader() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "greedy").await?);
    let mut greedy = TcpStream::connect(("127.0.0.1", node.addresses.http)).await?;
    let requests = b"GET /metrics HTTP/1.1\r\nhost: here\r\n\r\n".repeat(100);
    // Send requests without reading the responses, until the node stops reading.
    while let Ok(written) = timeout(Duration::from_secs(2), greedy.write_all(&requests)).await {
        written.context("connection closed before the node stopped reading")?;
    }
    let cut = r#"rollcall_connections_cut_total{listener="pages",why="takes nothing"}"#;
    counted(node, cut, TIMEOUT).await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn trickled_messages_time_out() -> anyhow::Result<()> {
    attack("dribble", async |port| {
        let mut slow = JoinSet::new();
        for path in [INVOKE, STREAM, ATTACH, VOTE] {
            for _ in 0..20 {
                let mut raw = RawHttp2::handshake(port).await?;
                raw.flood(&frame(Kind::Headers, END_HEADERS, 1, &headers(path)), 1).await;
                // The declared length is 1 MiB.
                raw.flood(&frame(Kind::Data, 0, 1, &[0, 0, 16, 0, 0]), 1).await;
                slow.spawn(
                    async move { raw.dribble(1, Duration::from_millis(500), TIMEOUT).await.context(path) },
                );
            }
        }
        slow.join_all().await.into_iter().collect()
    })
    .await
}

/// Opens connections that never finish their TLS handshake. For each `N` in `addresses`, opens
/// `each` connections from 127.0.0.N to the API listener, and as many to the device listener.
async fn half_open(node: &Node, addresses: Range<u8>, each: usize) -> anyhow::Result<Vec<TcpStream>> {
    let mut half_open = Vec::new();
    for address in addresses {
        for number in 0..2 * each {
            let socket = TcpSocket::new_v4()?;
            socket.bind(([127, 0, 0, address], 0).into())?;
            let port = if number % 2 == 0 { node.addresses.api } else { node.addresses.device };
            let mut stream = socket.connect((node.addresses.host, port).into()).await?;
            // Some connections start a handshake with a TLS record header that declares 256 bytes.
            stream.write_all(&[22, 3, 1, 1, 0][..number / 2 % 2 * 5]).await?;
            half_open.push(stream);
        }
    }
    Ok(half_open)
}

async fn all_are_cut(connections: Vec<TcpStream>) -> anyhow::Result<()> {
    for mut stream in connections {
        let mut buffer = Vec::new();
        let ended = timeout(TIMEOUT, stream.read_to_end(&mut buffer)).await;
        ended.context("half-open connection was not closed")?.ok();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_handshakes_do_not_block_other_clients() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().start().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "crowd").await?);
    let half_open = half_open(node, 2..7, 1_000).await?;
    let access = cluster.certificates()?.access(Some("harness"))?;
    let late = DeviceBuilder::new("late", "late").access(access).attach(&cluster.device_urls()).await?;
    background.makes_progress().await?;
    all_are_cut(half_open).await?;
    let late_ones = r#"rollcall_tls_handshakes_total{listener="services",result="late"}"#;
    counted(node, late_ones, HEAL_TIMEOUT).await?;
    late.shutdown().await;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_handshakes_are_limited_per_address() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().flag("address-handshakes", "50").start().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "handshake").await?);
    let half_open = half_open(node, 2..3, 150).await?;
    for listener in ["services", "devices"] {
        let turned = format!(
            r#"rollcall_connections_turned_away_total{{listener="{listener}",why="too many handshakes"}}"#
        );
        counted(node, &turned, HEAL_TIMEOUT).await?;
    }
    background.makes_progress().await?;
    all_are_cut(half_open).await?;
    background.end().await?;
    cluster.finish().await
}
