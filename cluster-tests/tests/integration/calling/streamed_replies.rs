//! Tests streamed replies with every kind of caller: delivery, failures, backpressure, cancellation
//! and capacity.

use std::{collections::HashMap, fs, time::Duration};

use anyhow::{Context, ensure};
use http_body_util::BodyExt;
use hyper_util::rt::{TokioExecutor, TokioIo};
use rollcall_cluster_tests::{
    AgentProcess, Cli, Cluster, ClusterPlan, CommandClient, HEAL_TIMEOUT, Node, SPREAD_TIMEOUT, Series,
    SharedCluster, StreamCaller, StreamingDevice, call, command_to, pattern, refusal, require, wait_until,
};
use rollcall_proto::{
    api::{BroadcastRequest, GetDeviceStatusRequest, InvokeRequest, SendCommandRequest},
    client::Client,
};
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    process::Command,
    time::{sleep, timeout},
};
use tonic::Code;

/// Devices attach to the second node, and callers use the first.
pub(super) static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

const MIB: usize = 1024 * 1024;

/// Attaches a device that is alone in a group of the same name.
pub(super) async fn attach(cluster: &Cluster, name: &str) -> anyhow::Result<StreamingDevice> {
    let device = StreamingDevice::attach(name, name, &[cluster.nodes[1].device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(device)
}

/// Starts `rollcall-agent` for a device that is alone in a group of the same name, and waits until
/// it is callable through the first node.
pub(super) async fn start_agent(
    cluster: &Cluster,
    name: &str,
    actions: &[&str],
) -> anyhow::Result<AgentProcess> {
    let (servers, actions) = (cluster.device_urls(), [actions, &["echo=echo"]].concat());
    let flags = ["--capacity", "4", "--tunnel-capacity", "0"];
    let agent = AgentProcess::start_with(cluster.scratch(), &servers, name, name, &actions, &flags).await?;
    let api = cluster.nodes[0].api()?;
    wait_until("the agent is callable", HEAL_TIMEOUT, async || api.echo(name, name).await).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    Ok(agent)
}

/// Accepts a connection, and reads an HTTP request without a body from it.
pub(super) async fn accept_request(listener: &TcpListener) -> anyhow::Result<TcpStream> {
    let accept = async {
        let (mut socket, _) = listener.accept().await?;
        let mut head = Vec::new();
        while !head.ends_with(b"\r\n\r\n") {
            head.push(socket.read_u8().await?);
        }
        Ok(socket)
    };
    timeout(HEAL_TIMEOUT, accept).await.context("no request arrived")?
}

#[tokio::test(flavor = "multi_thread")]
async fn pieces_arrive_while_the_handler_runs() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut device = attach(&cluster, "pieces").await?;
    for caller in StreamCaller::available() {
        let mut reader = caller.open(&cluster.nodes[0], ["pieces", "feed", "one"]).await?;
        let feed = device.next_feed().await?;
        reader.expect("one").await?;
        feed.send("two");
        reader.expect("two").await?;
        feed.send("three");
        drop(feed);
        assert_eq!(reader.rest().await?, "three", "{caller:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn either_end_can_do_without_streaming() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _device = attach(&cluster, "whole").await?;
    let node = &cluster.nodes[0];
    let request =
        |bytes: usize| InvokeRequest { payload: bytes.to_string().into(), ..call("whole", "pattern") };
    ensure!(node.api()?.call(request(MIB)).await?.payload == pattern(MIB), "the collected reply differs");
    let endless = refusal(node.api()?.call(request(usize::MAX)).await)?;
    assert_eq!((&*endless.reason, &*endless.outcome), ("PAYLOAD_TOO_LARGE", "EXECUTED"));

    let echo = InvokeRequest { payload: pattern(MIB), ..call("whole", "echo") };
    let mut stream = Client::builder([node.api_url()]).build()?.stream_reply(echo).await?;
    ensure!(stream.next_piece().await? == Some(pattern(MIB)), "the reply should be one piece");
    assert_eq!(stream.next_piece().await?, None);

    // Both the request and the reply exceed gRPC's default limit of 4 MiB per message.
    let echo = InvokeRequest { payload: pattern(5 * MIB), ..call("whole", "echo") };
    let mut messages = node.api()?.streams().stream_reply(echo).await?.into_inner();
    let mut received = Vec::new();
    while let Some(message) = messages.message().await? {
        received.extend_from_slice(&message.data);
    }
    ensure!(received == pattern(5 * MIB), "the reply by gRPC differs");

    for caller in StreamCaller::available() {
        assert_eq!(caller.open(node, ["whole", "echo", "hello"]).await?.rest().await?, "hello", "{caller:?}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn reply_above_the_payload_limit_arrives_intact() -> anyhow::Result<()> {
    const BYTES: usize = 17 * MIB + 1;
    let cluster = CLUSTER.acquire().await?;
    let _device = attach(&cluster, "large").await?;
    for caller in StreamCaller::available() {
        let reader = caller.open(&cluster.nodes[0], ["large", "pattern", &BYTES.to_string()]).await?;
        ensure!(reader.rest().await? == pattern(BYTES), "{caller:?} read different bytes");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn http_handler_streams_the_response_and_reports_a_truncated_one() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let server = TcpListener::bind("127.0.0.1:0").await?;
    let _agent = start_agent(&cluster, "web", &[&format!("get=http://{}/", server.local_addr()?)]).await?;
    let begin = async || {
        let respond = async {
            let mut socket = accept_request(&server).await?;
            socket.write_all(b"HTTP/1.1 200 OK\r\nconnection: close\r\n").await?;
            socket.write_all(b"transfer-encoding: chunked\r\n\r\n3\r\none\r\n").await?;
            Ok(socket)
        };
        let open = StreamCaller::Library.open(&cluster.nodes[0], ["web", "get", ""]);
        let (mut reader, socket) = tokio::try_join!(open, respond)?;
        reader.expect("one").await?;
        anyhow::Ok((reader, socket))
    };

    let (reader, mut socket) = begin().await?;
    socket.write_all(b"3\r\ntwo\r\n0\r\n\r\n").await?;
    assert_eq!(reader.rest().await?, "two");

    let (reader, socket) = begin().await?;
    drop(socket);
    let failure = reader.failure().await?;
    ensure!(failure.starts_with("DEVICE_ERROR EXECUTED"), "{failure}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn silent_process_outlasts_the_timeout() -> anyhow::Result<()> {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let cluster = CLUSTER.acquire().await?;
    let log = cluster.scratch().path().join("followed.log");
    fs::write(&log, "")?;
    // With `--pid`, the process cannot outlive a failed test.
    let action = format!("tail=exec:tail -f --pid {} {}", std::process::id(), log.display());
    let _agent = start_agent(&cluster, "silent", &[&action]).await?;
    let request = InvokeRequest { timeout: TIMEOUT.try_into().ok(), ..call("silent", "tail") };
    let mut stream = Client::builder([cluster.nodes[0].api_url()]).build()?.stream_reply(request).await?;
    sleep(TIMEOUT).await;
    fs::write(&log, "late\n")?;
    assert_eq!(timeout(HEAL_TIMEOUT, stream.next_piece()).await??, Some("late\n".into()));
    stream.close().await;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn failure_after_output_follows_the_bytes_and_never_looks_complete() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut device = attach(&cluster, "failing").await?;
    for caller in StreamCaller::available() {
        let expected = match caller {
            StreamCaller::Library | StreamCaller::Grpc => ["DEVICE_ERROR EXECUTED", "no paper"],
            StreamCaller::Cli => ["exit status: 1:", "no paper"],
            StreamCaller::CurlHttp1 => ["exit status: 18:", "transfer closed"],
            StreamCaller::CurlHttp2 => ["exit status: 92:", "not closed cleanly"],
        };
        let mut reader = caller.open(&cluster.nodes[0], ["failing", "feed", "one"]).await?;
        let feed = device.next_feed().await?;
        reader.expect("one").await?;
        feed.send("two");
        feed.fail("no paper");
        reader.expect("two").await?;
        let failure = reader.failure().await?;
        ensure!(expected.iter().all(|text| failure.contains(text)), "{caller:?}: {failure}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_http2_reader_gets_all_bytes_before_a_failure() -> anyhow::Result<()> {
    const BYTES: usize = 5_000;
    let cluster = CLUSTER.acquire().await?;
    let mut device = attach(&cluster, "slow-h2").await?;
    let url = cluster.nodes[0].api_url();
    let socket = TokioIo::new(TcpStream::connect(url.trim_start_matches("http://")).await?);
    let mut builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.initial_stream_window_size(1_000).handshake(socket).await?;
    tokio::spawn(connection);
    let request = hyper::Request::post(format!("{url}/v1/groups/slow-h2/actions/feed?stream=true"));
    let mut body = sender.send_request(request.body("x".repeat(BYTES))?).await?.into_body();
    device.next_feed().await?.fail("no paper");
    let mut received = 0;
    while let Ok(frame) = timeout(HEAL_TIMEOUT, body.frame()).await?.context("the body looks complete")? {
        received += frame.data_ref().map_or(0, |data| data.len());
        sleep(Duration::from_millis(400)).await;
    }
    assert_eq!(received, BYTES);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_includes_what_children_write_after_the_process_has_exited() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _agent =
        start_agent(&cluster, "children", &["late=exec:sh -c 'echo one; (sleep 1; echo two) &'"]).await?;
    let reader = StreamCaller::Library.open(&cluster.nodes[0], ["children", "late", ""]).await?;
    assert_eq!(reader.rest().await?, "one\ntwo\n");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_restart_cuts_the_stream() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let actions = ["yes=exec:yes"];
    let agent = start_agent(&cluster, "restarted", &actions).await?;
    let mut readers = Vec::new();
    for caller in [StreamCaller::Library, StreamCaller::Grpc] {
        readers.push(caller.open(&cluster.nodes[0], ["restarted", "yes", ""]).await?);
    }
    drop(agent);
    let _agent = start_agent(&cluster, "restarted", &actions).await?;
    for reader in readers {
        let failure = reader.failure().await?;
        ensure!(failure.starts_with("DEVICE_LOST EXECUTED"), "{failure}");
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_that_cannot_stream_are_refused() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let device = attach(&cluster, "refused").await?;
    let node = &cluster.nodes[0];
    let url = format!("{}/v1/groups/refused/actions/pattern?stream=true", node.api_url());
    if let Some(curl) = require("curl") {
        let curl = Command::new(curl).args(["-sSi", "--http1.0", "--data", "1", &url]).output().await?;
        let response = String::from_utf8_lossy(&curl.stdout);
        ensure!(response.contains(" 400 ") && response.contains("needs HTTP/1.1"), "{response}");
    }

    let mut invoke = node.api()?.invoke;
    let metadata = HashMap::from([("rollcall-stream".to_owned(), "open".to_owned())]);
    let idempotent = InvokeRequest { idempotent: true, payload: "1".into(), ..call("refused", "pattern") };
    let broadcast = BroadcastRequest {
        group: "refused".into(),
        action: "pattern".into(),
        payload: "1".into(),
        metadata: metadata.clone(),
        ..Default::default()
    };
    let command =
        SendCommandRequest { metadata: metadata.clone(), ..command_to("refused", "refused", "pattern") };
    for (result, cause) in [
        (node.api()?.streams().stream_reply(idempotent.clone()).await.map(drop), "cannot be idempotent"),
        (invoke.invoke(InvokeRequest { metadata, ..idempotent }).await.map(drop), "cannot be idempotent"),
        (invoke.broadcast(broadcast).await.map(drop), "only valid in a single call"),
        (CommandClient::of(node)?.send(command).await.map(drop), "only valid in a single call"),
    ] {
        let status = result.err().with_context(|| format!("expected the error {cause:?}"))?;
        ensure!(status.code() == Code::InvalidArgument && status.message().contains(cause), "{status:?}");
    }
    assert_eq!(device.produced(), 0);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stalled_reader_pauses_the_handler_until_it_continues() -> anyhow::Result<()> {
    const BYTES: usize = 12 * MIB;
    const WINDOW: usize = 4 * MIB;
    /// The acknowledged parts that the client holds for its consumer, and the handler's last piece.
    const SLACK: usize = 2 * MIB;
    let cluster = CLUSTER.acquire().await?;
    let device = attach(&cluster, "stalled").await?;
    let reader =
        StreamCaller::Library.open(&cluster.nodes[0], ["stalled", "pattern", &BYTES.to_string()]).await?;
    let produced = wait_until("the handler has filled the window and paused", HEAL_TIMEOUT, async || {
        let before = device.produced();
        sleep(Duration::from_millis(500)).await;
        ensure!(before >= WINDOW && device.produced() == before, "it had produced {before} bytes");
        Ok(before)
    })
    .await?;
    ensure!(produced <= WINDOW + SLACK, "the handler produced {produced} bytes for a stalled reader");
    ensure!(reader.rest().await? == pattern(BYTES), "the bytes differ");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_stops_the_handler() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut device = attach(&cluster, "cancelled").await?;
    let node = &cluster.nodes[0];
    for caller in StreamCaller::available() {
        let mut reader = caller.open(node, ["cancelled", "feed", "one"]).await?;
        let feed = device.next_feed().await?;
        reader.expect("one").await?;
        if caller == StreamCaller::Cli {
            // A killed CLI cannot close its stream, so the device would wait for 60 s.
            let pid = reader.pid.and_then(|pid| Pid::from_raw(pid.try_into().ok()?));
            // In a shell's background job, SIGINT is ignored, and the CLI inherits that.
            let is_ignored = Command::new("sh").args(["-c", "kill -INT $$"]).status().await?.success();
            let signal = if is_ignored { Signal::TERM } else { Signal::INT };
            kill_process(pid.context("the CLI has no process ID")?, signal)?;
            let failure = reader.failure().await?;
            ensure!(failure.starts_with("exit status: 130:"), "{failure}");
        } else {
            drop(reader);
        }
        feed.stopped().await.with_context(|| format!("{caller:?} has cancelled"))?;
    }

    // As with `| head`, the output's reader leaves while the handler is silent.
    let mut command = Command::from(Cli::new().await?.command());
    command.args(["invoke", "cancelled", "feed", "one", "--stream", "--addr", &node.api_url()]);
    let mut cli = command.stdout(std::process::Stdio::piped()).kill_on_drop(true).spawn()?;
    let feed = device.next_feed().await?;
    cli.stdout.take().context("stdout is not piped")?.read_exact(&mut [0; 3]).await?;
    feed.stopped().await.context("the CLI's output is closed")?;
    assert_eq!(timeout(HEAL_TIMEOUT, cli.wait()).await??.code(), Some(0));
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn stream_uses_a_unit_of_capacity() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let mut device = attach(&cluster, "single").await?;
    let (origin, holder) = (&cluster.nodes[0], &cluster.nodes[1]);
    let mut reader = StreamCaller::Library.open(origin, ["single", "feed", "one"]).await?;
    let feed = device.next_feed().await?;
    reader.expect("one").await?;

    let _spare = StreamingDevice::attach("spare", "single", &[holder.device_url()]).await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;
    for node in cluster.nodes.iter().cycle().take(10) {
        assert_eq!(node.api()?.echo("single", "").await?.device_id, "spare");
    }

    let waiting =
        origin.start_call(InvokeRequest { device_id: "single".into(), ..call("single", "echo") })?;
    wait_until("the call is queued", SPREAD_TIMEOUT, async || {
        ensure!(queued_calls(holder, "single").await? == 1, "no call is queued");
        Ok(())
    })
    .await?;
    // Reads pass the queued call.
    feed.send("two");
    reader.expect("two").await?;
    ensure!(!waiting.is_finished(), "the call ended during the stream: {:?}", waiting.await);
    drop(feed);
    assert_eq!(reader.rest().await?, "");
    assert_eq!(waiting.await??.device_id, "single");
    cluster.finish().await
}

async fn queued_calls(node: &Node, device_id: &str) -> anyhow::Result<u32> {
    let request = GetDeviceStatusRequest { device_id: device_id.into(), ..Default::default() };
    let status = node.api()?.registry.get_device_status(request).await?.into_inner();
    Ok(status.session.context("the device has no session")?.waiting)
}

#[tokio::test(flavor = "multi_thread")]
async fn caller_limits_and_call_metrics_see_only_the_opening_call() -> anyhow::Result<()> {
    let cluster = ClusterPlan::of(1).flag("caller-in-flight", "1").start().await?;
    let node = &cluster.nodes[0];
    let mut device = StreamingDevice::attach("box", "boxes", &cluster.device_urls()).await?;
    let _other = StreamingDevice::attach("other", "others", &cluster.device_urls()).await?;
    for caller in StreamCaller::available() {
        let mut reader = caller.open(node, ["boxes", "feed", "one"]).await?;
        let feed = device.next_feed().await?;
        feed.send("two");
        reader.expect("onetwo").await?;
        node.api()?.echo("others", "").await?;
        feed.send(pattern(MIB));
        drop(feed);
        ensure!(reader.rest().await? == pattern(MIB), "{caller:?} read different bytes");
    }
    let page = node.metrics().await?;
    let streams = StreamCaller::available().len() as f64;
    assert_eq!(Series::sum(&page, "rollcall_calls_total"), 2.0 * streams);
    assert_eq!(Series::sum(&page, "rollcall_calls_rate_limited_total"), 0.0);
    assert!(Series::sum(&page, r#"rollcall_stream_requests_total{result="ok"}"#) >= 2.0 * streams);
    let bytes = Series::sum(&page, r#"rollcall_stream_bytes_total{direction="from_device"}"#);
    assert!(bytes >= streams * MIB as f64, "only {bytes} bytes were counted");
    cluster.finish().await
}
