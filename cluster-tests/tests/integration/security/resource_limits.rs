//! Tests per-client resource limits by exceeding each one while other calls continue.

use std::{net::IpAddr, time::Duration};

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_agent::AgentState;
use rollcall_cluster_tests::{
    Api, BackgroundCaller, Cluster, ClusterPlan, DeviceBuilder, ForgedCertificate, HEAL_TIMEOUT, Node,
    RawDevice, RawProfile, SPREAD_TIMEOUT, SharedCluster, TestDevice, call,
    clients::raw_http2::{END_HEADERS, END_STREAM, Kind, RawHttp2, frame, headers},
    counted, refusal, retry_if_stalled, wait_until,
};
use rollcall_proto::{
    api::{InvokeRequest, InvokeStreamRequest, invoke_stream_request},
    device::attach_response::Frame as Down,
};
use rollcall_testkit::grpc_message;
use tokio::{net::TcpStream, task::JoinSet};
use tonic::Code;

const INVOKE: &str = "/rollcall.v1.InvokeService/Invoke";
const STREAM: &str = "/rollcall.v1.InvokeService/InvokeStream";
const MEGABYTE: usize = 1024 * 1024;

/// A cluster with low per-connection limits.
static NARROW: SharedCluster = SharedCluster::new(|| {
    ClusterPlan::of(1)
        .flag("connection-devices", "20")
        .flag("connection-streams", "200")
        .flag("attach-timeout", "1s")
        .flag("max-payload", "1MiB")
        .flag("connection-bytes", "4MiB")
});

/// A cluster with low per-caller limits. The well-behaved callers share one certificate, and need
/// part of these limits.
static STRICT: SharedCluster = SharedCluster::new(|| {
    ClusterPlan::of(1).secured().flag("identity-connections", "20").flag("caller-in-flight", "10")
});

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_limited_per_address() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("address-connections", "40").start().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "address").await?);
    background.makes_progress().await?;
    let mut greedy = Vec::new();
    for _ in 0..200 {
        greedy.push(RawHttp2::handshake(node.addresses.device).await);
    }
    let turned = r#"rollcall_connections_turned_away_total{listener="devices",why="too many"}"#;
    counted(node, turned, HEAL_TIMEOUT).await?;
    background.makes_progress().await?;
    // Closing the connections frees their capacity.
    drop(greedy);
    let late = DeviceBuilder::new("late", "late").attach(&cluster.device_urls()).await?;
    late.attached(HEAL_TIMEOUT).await?;
    late.shutdown().await;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn log_names_the_limits_of_the_peer_and_http_listeners() -> anyhow::Result<()> {
    let cluster =
        ClusterPlan::of(1).flag("peer-connections", "50").flag("http-connections", "50").start().await?;
    let node = &cluster.nodes[0];
    for (port, setting) in
        [(node.addresses.http, "http_connections"), (node.addresses.peer, "peer_connections")]
    {
        let mut connections = Vec::new();
        for _ in 0..60 {
            connections.push(TcpStream::connect((node.addresses.host, port)).await?);
        }
        node.logged(&format!("exceed `{setting}`")).await?;
    }
    wait_until("the HTTP listener accepts connections again", HEAL_TIMEOUT, async || {
        node.get("/metrics").await
    })
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_rate_is_limited_per_address() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("address-rate", "5").start().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "hurry").await?);
    let mut hasty = Vec::new();
    for _ in 0..200 {
        hasty.push(TcpStream::connect((node.addresses.host, node.addresses.api)).await?);
    }
    let turned = r#"rollcall_connections_turned_away_total{listener="services",why="too fast"}"#;
    counted(node, turned, HEAL_TIMEOUT).await?;
    background.makes_progress().await?;
    let late = DeviceBuilder::new("late", "late").start(&cluster.device_urls());
    late.attached(HEAL_TIMEOUT)
        .await
        .context("address should be admitted again once its rate limit refills")?;
    late.shutdown().await;
    background.end().await?;
    cluster.finish().await
}

/// Returns API clients for two new identities, `{name}` and `{name}x`.
fn two_callers(cluster: &Cluster, name: &str) -> anyhow::Result<[Api; 2]> {
    let certificates = cluster.certificates()?;
    let api = |name: &str| {
        certificates.forge(name, &ForgedCertificate::client(name))?;
        Api::at("n1", &cluster.nodes[0].api_url(), &certificates.access(Some(name))?)
    };
    Ok([api(name)?, api(&format!("{name}x"))?])
}

#[tokio::test(flavor = "multi_thread")]
async fn connections_are_limited_per_identity() -> anyhow::Result<()> {
    let cluster = STRICT.acquire().await?;
    let [_, modest] = two_callers(&cluster, "crowd")?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "identity").await?);
    let access = cluster.certificates()?.access(Some("crowd"))?;
    let fleet: Vec<_> = (0..30)
        .map(|number| DeviceBuilder::new(&format!("greedy-{number}"), "greedy").access(access.clone()))
        .map(|device| device.start(&cluster.device_urls()))
        .collect();
    let refused = r#"rollcall_access_refused_total{why="too many connections"}"#;
    counted(node, refused, HEAL_TIMEOUT).await?;
    let attached = || fleet.iter().filter(|one| matches!(one.state(), AgentState::Attached { .. })).count();
    wait_until("the maximum number of devices is attached", HEAL_TIMEOUT, async || {
        ensure!(attached() == 20, "{} devices are attached", attached());
        Ok(())
    })
    .await?;
    modest.echo("identity", "identity").await.context("other identities should be unaffected")?;
    background.end().await?;
    for device in fleet {
        device.shutdown().await;
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn calls_in_flight_are_limited_per_caller() -> anyhow::Result<()> {
    let cluster = STRICT.acquire().await?;
    let [greedy, modest] = two_callers(&cluster, "flight")?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "in-flight").await?);
    let access = cluster.certificates()?.access(Some("harness"))?;
    let device =
        DeviceBuilder::new("slow", "slow").access(access).capacity(20).attach(&cluster.device_urls()).await?;
    let sleep = || InvokeRequest { payload: Bytes::from_static(b"60000"), ..call("slow", "sleep") };
    let mut asleep = JoinSet::new();
    for _ in 0..10 {
        let greedy = greedy.clone();
        asleep.spawn(async move { greedy.call(sleep()).await });
    }
    device.runs(10).await?;
    let refused = refusal(greedy.call(call("slow", "echo")).await)?;
    ensure!(refused.brief() == (Code::ResourceExhausted, "RATE_LIMITED", "NOT_EXECUTED"), "{refused:?}");
    modest.echo("slow", "slow").await.context("other callers should be unaffected")?;
    counted(node, r#"rollcall_calls_rate_limited_total{limit="caller_in_flight"}"#, SPREAD_TIMEOUT).await?;
    asleep.shutdown().await;
    wait_until("the cancelled calls no longer count against the limit", SPREAD_TIMEOUT, async || {
        greedy.echo("slow", "slow").await.map(drop)
    })
    .await?;
    device.shutdown().await;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn group_rate_applies_across_callers() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).secured().flag("group-rate", "1").start().await?;
    let [first, second] = two_callers(&cluster, "rate")?;
    let mut groups = (0..).map(|number| format!("group-{number}"));
    // No device is needed, because a call counts against its group's rate limit even if it fails. Each
    // caller calls a group only once, so a limit per caller would refuse nothing.
    wait_until("two calls reach a group within one second", HEAL_TIMEOUT, async || {
        let group = groups.next().context("no group name is left")?;
        let admitted = refusal(first.call(call(&group, "echo")).await)?;
        assert_eq!(admitted.reason, "NO_DEVICE", "the calls to other groups should not count");
        let limited = refusal(second.call(call(&group, "echo")).await)?;
        ensure!(limited.brief() == (Code::ResourceExhausted, "RATE_LIMITED", "NOT_EXECUTED"), "{limited:?}");
        Ok(())
    })
    .await?;
    let other = refusal(second.call(call("other", "echo")).await)?;
    ensure!(other.reason == "NO_DEVICE", "another group should be unaffected: {other:?}");
    let limited = r#"rollcall_calls_rate_limited_total{limit="group_rate"}"#;
    counted(&cluster.nodes[0], limited, SPREAD_TIMEOUT).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn devices_are_limited_per_connection() -> anyhow::Result<()> {
    const MAX: u32 = 20;
    let cluster = NARROW.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "slots").await?);
    let mut site = RawDevice::handshake(&node.device_url()).await?;
    let profile = |slot: u32| RawProfile::new(&format!("slot-{slot}"), "site");
    for slot in 1..=MAX {
        site.attach(slot, &profile(slot)).await.with_context(|| format!("failed to attach device {slot}"))?;
    }
    let refused = site.refused(MAX + 1, &profile(MAX + 1)).await?;
    ensure!(matches!(refused, Down::AttachRefused(_)), "{refused:?}");
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_requests_are_limited_per_connection() -> anyhow::Result<()> {
    const MAX: u32 = 200;
    let cluster = NARROW.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "streams").await?);
    let mut greedy = RawHttp2::handshake(node.addresses.api).await?;
    let open = |number: u32| frame(Kind::Headers, END_HEADERS, 2 * number + 1, &headers(STREAM));
    greedy.flood(&(0..=MAX).flat_map(open).collect::<Vec<_>>(), 1).await;
    // The excess stream is reset immediately, long before any stream would time out.
    greedy.answered(&[Kind::Reset], 2 * MAX + 1, Duration::from_secs(5)).await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_burst_from_one_address_does_not_delay_others() -> anyhow::Result<()> {
    retry_if_stalled(wait_in_a_crowd).await
}

async fn wait_in_a_crowd() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("connect-rate", "10").start().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "crowd").await?);
    let mut crowd = Vec::new();
    for _ in 0..100 {
        crowd.push(TcpStream::connect((node.addresses.host, node.addresses.device)).await?);
    }
    // Connections that can be admitted within three seconds wait, and the rest are rejected.
    counted(node, r#"rollcall_connections_waiting{listener="devices"}"#, SPREAD_TIMEOUT).await?;
    let elsewhere = IpAddr::from([127, 0, 0, 2]);
    let (url, device) = (node.device_url(), RawProfile::new("far", "far"));
    let attaching = RawDevice::attached_from(Some(elsewhere), &url, &device);
    let attached = tokio::time::timeout(Duration::from_secs(2), attaching).await;
    attached.context("device from another address was delayed by the burst")??;
    let turned = r#"rollcall_connections_turned_away_total{listener="devices",why="too many wait"}"#;
    counted(node, turned, SPREAD_TIMEOUT).await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn device_connection_without_attach_is_closed() -> anyhow::Result<()> {
    let cluster = NARROW.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "idle").await?);
    let idle = RawHttp2::handshake(node.addresses.device).await?;
    // The connection closes long before a keepalive ping is due.
    idle.ended(SPREAD_TIMEOUT).await?;
    counted(node, r#"rollcall_connections_cut_total{listener="devices",why="idle"}"#, SPREAD_TIMEOUT).await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}

/// Returns a call that requests a one-megabyte reply.
fn large_reply_call() -> InvokeRequest {
    InvokeRequest { payload: Bytes::from(MEGABYTE.to_string()), ..call("large", "blob") }
}

/// Returns the HTTP/2 frames of a unary call that requests a one-megabyte reply. `number` is the
/// index of the request on its connection, and determines the stream ID.
fn unary_call_frames(number: u32) -> Vec<u8> {
    let stream = 2 * number + 1;
    let begin = frame(Kind::Headers, END_HEADERS, stream, &headers(INVOKE));
    [begin, frame(Kind::Data, END_STREAM, stream, &grpc_message(&large_reply_call()))].concat()
}

/// Attaches a device that sends large replies.
async fn attach_large_reply_device(cluster: &Cluster) -> anyhow::Result<TestDevice> {
    DeviceBuilder::new("large", "large").capacity(100).attach(&cluster.device_urls()).await
}

/// Waits until the node reports that a connection exceeded its byte limit for `what`.
async fn exceeded(node: &Node, what: &str) -> anyhow::Result<()> {
    let series = format!(r#"rollcall_connection_bytes_exceeded_total{{what="{what}"}}"#);
    counted(node, &series, Duration::from_secs(5)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_replies_are_limited_per_connection() -> anyhow::Result<()> {
    let cluster = NARROW.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "answers").await?);
    let device = attach_large_reply_device(&cluster).await?;
    // Send many unary calls, and many calls on one stream.
    let mut unary = RawHttp2::handshake(node.addresses.api).await?;
    let mut stream = RawHttp2::handshake(node.addresses.api).await?;
    stream.flood(&frame(Kind::Headers, END_HEADERS, 1, &headers(STREAM)), 1).await;
    for number in 0..50 {
        ensure!(unary.flood(&unary_call_frames(number), 1).await, "connection for unary calls was closed");
        let kind = Some(invoke_stream_request::Kind::Call(large_reply_call().into()));
        let message = grpc_message(&InvokeStreamRequest { tag: number.into(), kind });
        ensure!(
            stream.flood(&frame(Kind::Data, 0, 1, &message), 1).await,
            "connection for the stream was closed"
        );
    }
    exceeded(node, "answer").await?;
    let mut number = 50;
    wait_until("the node starts no more calls", SPREAD_TIMEOUT, async || {
        unary.flood(&unary_call_frames(number), 1).await;
        number += 1;
        exceeded(node, "call").await
    })
    .await?;
    background.makes_progress().await?;
    device.shutdown().await;
    background.end().await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_requests_are_limited_by_connection_bytes() -> anyhow::Result<()> {
    let cluster = NARROW.acquire().await?;
    let (node, background) = (&cluster.nodes[0], BackgroundCaller::begin(&cluster, "requests").await?);
    let mut greedy = RawHttp2::handshake(node.addresses.api).await?;
    for (number, path) in [INVOKE, STREAM].iter().cycle().take(10).enumerate() {
        let own = 2 * number as u32 + 1;
        // The message has a declared length of 1 MiB.
        let begun = frame(Kind::Data, 0, own, &[0, 0, 16, 0, 0, 7]);
        greedy.flood(&[frame(Kind::Headers, END_HEADERS, own, &headers(path)), begun].concat(), 1).await;
    }
    exceeded(node, "request").await?;
    background.makes_progress().await?;
    background.end().await?;
    cluster.finish().await
}
