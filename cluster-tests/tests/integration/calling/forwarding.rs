//! Tests the limits of tunnels, the start of `rollcall forward`, and the reports of failures.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use futures::future::try_join_all;
use rollcall_cluster_tests::{
    AgentProcess, HEAL_TIMEOUT, Process, StreamCaller, call, cluster::secured_cluster::noted, wait_until,
};
use rollcall_proto::{api::Reason, client::Client};
use tokio::{
    io::AsyncWriteExt,
    net::{TcpSocket, TcpStream},
    time::timeout,
};

use super::{
    streamed_replies::{CLUSTER, accept_request, attach, start_agent},
    tunnels::{api_urls, listen, read_to_end},
};

/// Waits until `forward` listens for `action`, which must be one of several.
async fn address_of(forward: &Process, action: &str) -> anyhow::Result<SocketAddr> {
    wait_until("`forward` is listening", HEAL_TIMEOUT, async || {
        let (output, suffix) = (forward.output(), format!(" for {action}"));
        let address =
            output.lines().find_map(|line| line.strip_prefix("Listening on ")?.strip_suffix(&suffix));
        Ok(address.with_context(|| forward.log_tail())?.parse()?)
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn tunnels_and_calls_have_separate_limits() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, server) = (&cluster.nodes[0], listen().await?);
    let actions = ["echo=echo", "cat=pipe:cat", &format!("slow=http://{}/", server.local_addr()?)];
    // The reads of these tunnels exceed the stream requests that a capacity of 1 allows.
    let (holder, flags) = ([cluster.nodes[1].device_url()], ["--tunnel-capacity", "12"]);
    let _agent =
        AgentProcess::start_with(cluster.scratch(), &holder, "apart", "apart", &actions, &flags).await?;
    let api = node.api()?;
    wait_until("the agent is callable", HEAL_TIMEOUT, async || api.echo("apart", "apart").await).await?;

    let running = node.start_call(call("apart", "slow"))?;
    let mut response = accept_request(&server).await?;
    let client = Client::builder([node.api_url()]).build()?;
    let mut tunnels = Vec::new();
    for _ in 0..12 {
        let (mut reader, mut writer) = client.tunnel(call("apart", "cat")).await?;
        writer.write("x".into()).await?;
        ensure!(timeout(HEAL_TIMEOUT, reader.next_piece()).await??.is_some());
        tunnels.push((reader, writer));
    }
    response.write_all(b"HTTP/1.1 204 No Content\r\n\r\n").await?;
    running.await??;

    api.echo("apart", "apart").await?;
    let refused = client.tunnel(call("apart", "cat")).await.err().context("the limit was exceeded")?;
    ensure!(
        refused.reason == Reason::DeviceBusy && refused.message.contains("tunnel capacity of 12"),
        "{refused}"
    );
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn tunnel_does_not_block_the_calls_of_a_default_agent() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let (node, actions) = (&cluster.nodes[0], ["echo=echo", "cat=pipe:cat"]);
    let _agent =
        AgentProcess::start(cluster.scratch(), &[node.device_url()], "plain", "plain", &actions).await?;
    let api = node.api()?;
    wait_until("the agent is callable", HEAL_TIMEOUT, async || api.echo("plain", "plain").await).await?;
    let client = Client::builder([node.api_url()]).build()?;
    let _tunnels = [client.tunnel(call("plain", "cat")).await?, client.tunnel(call("plain", "cat")).await?];
    api.echo("plain", "plain").await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn burst_on_several_ports_is_served_in_turn() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _agent = start_agent(&cluster, "burst", &["same=pipe:cat", "upper=pipe:tr a-z A-Z"]).await?;
    let arguments = ["forward", "burst", "same=0", "upper"];
    let forward = cluster.nodes[0].start_cli("forward-burst", &arguments, cluster.scratch()).await?;
    let ports =
        [(address_of(&forward, "same").await?, "text"), (address_of(&forward, "upper").await?, "TEXT")];
    let mut clients = Vec::new();
    for (address, expected) in ports.repeat(15) {
        clients.push((TcpStream::connect(address).await?, expected));
    }
    wait_until("`forward` has named the limit", HEAL_TIMEOUT, async || {
        ensure!(forward.log_tail().contains("waiting to open a tunnel: the device is at capacity"));
        Ok(())
    })
    .await?;
    try_join_all(clients.into_iter().map(|(mut client, expected)| async move {
        client.write_all(b"text").await?;
        client.shutdown().await?;
        ensure!(read_to_end(&mut client).await? == expected.as_bytes());
        Ok(())
    }))
    .await?;
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_names_are_reported_at_the_start() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let _agent = start_agent(&cluster, "names", &["cat=pipe:cat"]).await?;
    for node in &cluster.nodes {
        for (arguments, code, cause) in [
            ("forward nmaes cat", 1, "NO_DEVICE"),
            ("forward nmaes cat --device names", 1, "does not belong to the group"),
            ("forward names cat cta", 1, "\"cta\": UNIMPLEMENTED ACTION_UNKNOWN"),
            ("forward names cat --device nmaes", 1, "nmaes"),
            ("forward names echo", 1, "is not a tunnel"),
            ("forward names cat=1 --stdio", 2, "one action without a port"),
        ] {
            let output = timeout(HEAL_TIMEOUT, node.cli(&arguments.split(' ').collect::<Vec<_>>())).await??;
            ensure!(output.code == Some(code) && output.stderr.contains(cause), "{arguments}: {output:?}");
        }
    }
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn offline_group_does_not_prevent_the_start() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    node.cli(&["devices", "create", "asleep", "--group", "asleep"]).await?;
    // The port is in use, so the command ends right after its check.
    let taken = listen().await?;
    let output = node.cli(&["forward", "asleep", &format!("cat={}", taken.local_addr()?)]).await?;
    ensure!(output.stderr.contains("at the moment") && output.stderr.contains("cannot listen"), "{output:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn operator_lists_and_ends_the_tunnels_of_any_node() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let agent = start_agent(&cluster, "listed", &["one=pipe:cat", "two=pipe:cat"]).await?;
    let client = Client::builder(&api_urls(&cluster)[1..]).build()?;
    let node = &cluster.nodes[0];
    let listed = async |count: usize| {
        wait_until("the tunnels are listed", HEAL_TIMEOUT, async || {
            let streams = node.cli(&["streams", "list", "listed", "--json"]).await?.json()?["streams"].take();
            ensure!(streams.as_array().is_some_and(|streams| streams.len() == count), "{streams}");
            Ok(streams)
        })
        .await
    };
    let (mut reader, _writer) = client.tunnel(call("listed", "one")).await?;
    let first = listed(1).await?[0].take();
    assert_eq!([&first["action"], &first["caller"], &first["address"]], ["one", "anyone", "127.0.0.1"]);
    let _second = client.tunnel(call("listed", "two")).await?;
    listed(2).await?;

    let id = first["id"].as_str().context("the stream has no ID")?;
    assert_eq!(node.cli(&["streams", "end", "listed", id]).await?.code, Some(0));
    let error =
        timeout(HEAL_TIMEOUT, reader.next_piece()).await?.err().context("the tunnel looks complete")?;
    ensure!(error.message.contains("an operator"), "{error}");
    noted(node, &["EndStream", id]).await?;
    assert_eq!(node.cli(&["streams", "end", "listed", id]).await?.code, Some(1));
    assert_eq!(listed(1).await?[0]["confirmed"], true);
    drop(agent);
    assert_eq!(listed(1).await?[0]["confirmed"], false);
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn target_that_does_not_answer_is_named() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let socket = TcpSocket::new_v4()?;
    socket.bind("127.0.0.1:0".parse()?)?;
    let target = socket.local_addr()?;
    // The kernel drops SYN segments while the backlog is full.
    let _full = (socket.listen(0)?, TcpStream::connect(target).await?);
    let _agent = start_agent(&cluster, "mute", &[&format!("port=tcp:{target}")]).await?;
    let output = cluster.nodes[0].cli(&["forward", "mute", "port", "--stdio"]).await?;
    ensure!(output.stderr.contains(&format!("tcp:{target}: cannot connect: no response")), "{output:?}");
    cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn node_records_why_a_stream_that_it_reads_has_failed() -> anyhow::Result<()> {
    let cluster = CLUSTER.acquire().await?;
    let node = &cluster.nodes[0];
    let mut device = attach(&cluster, "midway").await?;
    let mut reader = StreamCaller::Grpc.open(node, ["midway", "feed", "one"]).await?;
    reader.expect("one").await?;
    device.next_feed().await?.fail("out of paper");
    reader.failure().await?;
    let output = node.cli(&["top", "--failures", "--group", "midway", "--json"]).await?;
    ensure!(output.stdout.contains("out of paper"), "{output:?}");
    cluster.finish().await
}
