//! Tests that a small call waits for only a few chunks of a large call when the device's connection
//! is slow.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use prost::Message;
use rollcall_cluster_tests::{
    Cluster, Proxy, ProxyMode, RawDevice, RawProfile, SPREAD_TIMEOUT, call, metric, wait_until,
};
use rollcall_proto::{
    api::InvokeRequest,
    device::{
        Ack, AttachResponse, Hello, Ping, Pong, attach_request::Frame as Up, attach_response::Frame as Down,
    },
};

/// How long to wait for the node to fill all buffers on the stalled connection. If it is too short,
/// fewer chunks are queued and the test still passes.
const FILLING: Duration = Duration::from_millis(500);

#[tokio::test(flavor = "multi_thread")]
async fn small_call_waits_for_few_chunks_of_large_call() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let proxy = Proxy::to(node.device_socket())?;
    let (mut device, _) =
        RawDevice::attached(&proxy.url(), &RawProfile::new("far", "far").capacity(2)).await?;
    proxy.set(ProxyMode::Stall);
    for (calls, bytes) in [(1.0, 3 << 20), (2.0, 0)] {
        let request = InvokeRequest { payload: vec![7; bytes].into(), ..call("far", "echo") };
        let api = node.api()?;
        tokio::spawn(async move { api.call(request).await });
        wait_until("the call has reached the device's session", SPREAD_TIMEOUT, async || {
            ensure!(
                metric(node, "rollcall_device_calls").await? >= calls,
                "call has not reached the session yet"
            );
            Ok(())
        })
        .await?;
        tokio::time::sleep(FILLING).await;
    }
    proxy.set(ProxyMode::Forward);
    let mut ahead = 0;
    loop {
        ahead += match device.recv().await?.context("device stream ended unexpectedly")?.1 {
            Down::Call(call) if call.payload.is_empty() => break,
            Down::Call(call) => call.payload.len(),
            Down::Chunk(chunk) => chunk.data.len(),
            _ => 0,
        };
    }
    // The proxy buffers up to 192 KiB of this.
    ensure!(ahead <= 640 << 10, "{ahead} bytes were ahead of the small call");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn large_call_waits_for_acks_but_small_call_does_not() -> anyhow::Result<()> {
    check_pacing(Hello { acks: true, ..Default::default() }).await
}

#[tokio::test(flavor = "multi_thread")]
async fn large_call_waits_for_pongs_but_small_call_does_not() -> anyhow::Result<()> {
    check_pacing(Hello::default()).await
}

/// A device that reads without responding to probes looks like a proxy that buffers everything.
async fn check_pacing(hello: Hello) -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let node = &cluster.nodes[0];
    let mut device = RawDevice::connect(&node.device_url().replacen("http", "ws", 1)).await?;
    let has_acks = hello.acks;
    let hello = Hello { protocol_min: 1, protocol_max: 1, credit: true, window_bytes: 4 << 20, ..hello };
    device.send(0, Up::Hello(hello))?;
    device.recv().await?;
    device.attach(1, &RawProfile::new("far", "far").capacity(2)).await?;
    let start_call = |bytes: usize| {
        let request = InvokeRequest { payload: vec![7; bytes].into(), ..call("far", "echo") };
        node.api().map(|api| tokio::spawn(async move { api.call(request).await }))
    };

    start_call(3 << 20)?;
    let (mut bytes, mut responses, mut small_call, mut has_small_call) = (0, Vec::new(), None, false);
    loop {
        match AttachResponse::decode(device.recv_message().await?.into_data())?.frame {
            Some(Down::Call(call)) if call.payload.is_empty() => {
                ensure!(bytes <= 40 << 10, "{bytes} bytes were ahead of the small call");
                has_small_call = true;
            }
            Some(Down::Call(call)) => bytes += call.payload.len(),
            Some(Down::Chunk(chunk)) if chunk.last => break,
            Some(Down::Chunk(chunk)) => bytes += chunk.data.len(),
            Some(Down::Ping(Ping { number })) => responses.push(Up::Pong(Pong { number })),
            Some(Down::AckRequest(_)) if has_acks => responses.push(Up::Ack(Ack::default())),
            Some(Down::AckRequest(_)) => bail!("the node sent an AckRequest without Hello.acks"),
            _ => {}
        }
        if bytes >= 32 << 10 && small_call.is_none() {
            small_call = Some(start_call(0)?);
        }
        if has_small_call {
            responses.drain(..).try_for_each(|response| device.send(0, response))?;
        }
    }
    ensure!(has_small_call, "the large call has arrived without any response to a probe");
    Ok(())
}
