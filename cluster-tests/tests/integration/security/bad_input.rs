//! Tests that invalid input produces a clear error and has no side effects.

use std::time::Duration;

use anyhow::{Context, ensure};
use bytes::Bytes;
use rollcall_cluster_tests::{
    Cli, Cluster, ClusterPlan, DeviceBuilder, Node, RawDevice, SPREAD_TIMEOUT, Scratch, SharedCluster,
    TestDevice, call, refusal, retry_if_stalled,
};
use rollcall_proto::{
    api::InvokeRequest,
    device::{
        Event, Hello, Result as DeviceResult, attach_request::Frame as Up, attach_response::Frame as Down,
    },
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::Code;

static CLUSTER: SharedCluster = SharedCluster::new(|| ClusterPlan::of(2));

/// A device on n1 that must stay callable with the same epoch, whatever input the cluster receives.
struct Bystander {
    device: TestDevice,
    epoch: u64,
}

impl Bystander {
    async fn attach(cluster: &Cluster, name: &str) -> anyhow::Result<Self> {
        let device =
            DeviceBuilder::new(name, name).capacity(10).attach(&[cluster.nodes[0].device_url()]).await?;
        let (_, epoch) = device.attached(SPREAD_TIMEOUT).await?;
        cluster.caught_up(SPREAD_TIMEOUT).await?;
        Ok(Self { device, epoch })
    }

    async fn is_untouched(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let name = &self.device.device_id;
        for node in &cluster.nodes {
            let reply = node.api()?.echo(name, name).await?;
            ensure!(reply.epoch == self.epoch, "unrelated device lost its session: {reply:?}");
        }
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_payload_fails_with_payload_too_large() -> anyhow::Result<()> {
    retry_if_stalled(send_oversized_payloads).await
}

async fn send_oversized_payloads() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "too-large").await?;
    for bytes in [16 * 1024 * 1024 + 1, 40 * 1024 * 1024] {
        let request = InvokeRequest { payload: vec![0; bytes].into(), ..call("too-large", "echo") };
        let refused = refusal(cluster.nodes[1].api()?.call(request).await)
            .with_context(|| format!("payload of {bytes} bytes should be rejected"))?;
        ensure!(refused.brief() == (Code::OutOfRange, "PAYLOAD_TOO_LARGE", "NOT_EXECUTED"), "{refused:?}");
    }
    let largest = InvokeRequest { payload: vec![7; 16 * 1024 * 1024].into(), ..call("too-large", "echo") };
    let answer = cluster.nodes[1]
        .api()?
        .call(largest)
        .await
        .context("payload of exactly the maximum size should be accepted")?;
    ensure!(
        answer.payload.len() == 16 * 1024 * 1024,
        "reply has the wrong length: {} bytes",
        answer.payload.len()
    );
    bystander.is_untouched(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_reply_fails_only_its_call() -> anyhow::Result<()> {
    retry_if_stalled(request_an_oversized_reply).await
}

async fn request_an_oversized_reply() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "blob").await?;
    let payload = Bytes::from((16 * 1024 * 1024 + 1).to_string());
    let refused =
        refusal(cluster.nodes[1].api()?.call(InvokeRequest { payload, ..call("blob", "blob") }).await)?;
    ensure!(refused.brief() == (Code::OutOfRange, "PAYLOAD_TOO_LARGE", "EXECUTED"), "{refused:?}");
    bystander.is_untouched(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_device_frame_closes_only_its_connection() -> anyhow::Result<()> {
    retry_if_stalled(send_an_oversized_frame).await
}

async fn send_an_oversized_frame() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "frame").await?;
    let mut device = RawDevice::handshake(&cluster.nodes[0].device_url()).await?;
    let huge = Event { name: "huge".into(), payload: vec![0; 64 * 1024 * 1024].into(), ..Event::default() };
    device.send(1, Up::Event(huge))?;
    device.recv_all().await.context("oversized frame should close the connection")?;
    bystander.is_untouched(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn protocol_violation_is_reported_to_device() -> anyhow::Result<()> {
    retry_if_stalled(break_the_protocol).await
}

async fn break_the_protocol() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "protocol").await?;
    let url = cluster.nodes[0].device_url();
    let result = || Up::Result(DeviceResult { tag: 1, ..Default::default() }.into());
    let too_new =
        Hello { protocol_min: 99, protocol_max: 100, agent: "from the future".into(), ..Default::default() };
    let greeted_twice =
        Hello { protocol_min: 1, protocol_max: 1, agent: "twice".into(), ..Default::default() };
    let broken = [(false, result()), (false, Up::Hello(too_new)), (true, Up::Hello(greeted_twice))];
    for (after_hello, frame) in broken {
        let mut device =
            if after_hello { RawDevice::handshake(&url).await? } else { RawDevice::connect(&url).await? };
        device.send(0, frame.clone())?;
        let (frames, status) =
            device.recv_all().await.with_context(|| format!("connection should close after {frame:?}"))?;
        let got_error = frames.iter().any(|frame| matches!(frame, Down::GoAway(_) | Down::Closed(_)));
        ensure!(got_error || status.is_some(), "device received no error after {frame:?}: {frames:?}");
    }
    bystander.is_untouched(&cluster).await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn garbage_on_any_port_does_not_affect_other_clients() -> anyhow::Result<()> {
    retry_if_stalled(send_garbage).await
}

async fn send_garbage() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "garbage").await?;
    for port in ports(&cluster.nodes[0]) {
        for garbage in [
            b"\x00\x01\x02\xff garbage that is nothing at all \r\n\r\n".repeat(100),
            b"GET / HTTP/1.1\r\nHost: x\r\n\r\n".to_vec(),
            // The HTTP/2 preface, then a frame with a declared length of 16 MiB.
            [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &[0xff; 64]].concat(),
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03".to_vec(),
            Vec::new(),
        ] {
            send_raw(port, &garbage).await?;
        }
    }
    // Keep an idle connection open on each port while other clients are served.
    let mut silent = Vec::new();
    for port in ports(&cluster.nodes[0]) {
        silent.push(TcpStream::connect(("127.0.0.1", port)).await?);
    }
    bystander.is_untouched(&cluster).await?;
    cluster.settled(SPREAD_TIMEOUT).await?;
    cluster.finish().await
}

fn ports(node: &Node) -> [u16; 4] {
    let at = node.addresses;
    [at.api, at.device, at.peer, at.http]
}

/// Sends `bytes` to `port`, then briefly reads and discards any response.
async fn send_raw(port: u16, bytes: &[u8]) -> anyhow::Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    // The node may close the connection before the write completes, which is acceptable.
    let _ = stream.write_all(bytes).await;
    let _ = stream.shutdown().await;
    let mut answer = Vec::new();
    let _ = timeout(Duration::from_millis(300), stream.read_to_end(&mut answer)).await;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn unknown_flag_or_setting_is_named_in_error() -> anyhow::Result<()> {
    let cli = Cli::new().await?;
    let flag = cli.run(&["serve", "--nmae", "n1"]).await?;
    ensure!(flag.code == Some(2) && flag.stderr.contains("--nmae"), "{flag:?}");
    let scratch = Scratch::new("settings")?;
    let file = scratch.path().join("rollcall.toml");
    std::fs::write(&file, "nmae = \"n1\"\n")?;
    let setting = cli.run(&["serve", "--config", &file.display().to_string()]).await?;
    ensure!(setting.code == Some(2) && setting.stderr.contains("nmae"), "{setting:?}");
    scratch.discard()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_directory_in_use_is_rejected() -> anyhow::Result<()> {
    retry_if_stalled(reuse_a_data_directory).await
}

async fn reuse_a_data_directory() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "folder").await?;
    let (first, scratch) = (&cluster.nodes[0], Scratch::new("second")?);
    let ports = ["--api-addr", "--device-addr", "--peer-addr", "--http-addr"].into_iter().zip(2..);
    let ports: Vec<_> =
        ports.map(|(flag, host)| (flag, format!("127.0.0.{host}:{}", first.addresses.api))).collect();
    let ports: Vec<_> = ports.iter().map(|(flag, address)| (*flag, address.as_str())).collect();
    let arguments = first.arguments_with(&ports)?;
    let mut second = Cli::new().await?.start("second", &arguments, &scratch)?;
    let status = second.wait(SPREAD_TIMEOUT).await?;
    ensure!(!status.success(), "second process should fail, but exited with {status}");
    let log = second.output();
    ensure!(
        log.contains("in use") && log.contains(&*first.data_dir.to_string_lossy()),
        "error should name the data directory in use:\n{log}"
    );
    bystander.is_untouched(&cluster).await?;
    scratch.discard()?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn port_in_use_is_named_in_error() -> anyhow::Result<()> {
    retry_if_stalled(reuse_the_ports).await
}

async fn reuse_the_ports() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let bystander = Bystander::attach(&cluster, "port").await?;
    let (first, scratch) = (&cluster.nodes[0], Scratch::new("second")?);
    let arguments =
        first.arguments_with(&[("--data-dir", &scratch.path().join("data").display().to_string())])?;
    let mut second = Cli::new().await?.start("second", &arguments, &scratch)?;
    let status = second.wait(SPREAD_TIMEOUT).await?;
    let log = second.output();
    ensure!(!status.success(), "second process should fail, but exited with {status}:\n{log}");
    let named = ports(first).iter().any(|port| log.contains(&port.to_string()));
    ensure!(named && log.contains("in use"), "error should name the port in use:\n{log}");
    bystander.is_untouched(&cluster).await?;
    scratch.discard()?;
    cluster.finish().await
}
