//! Streamed replies and tunnels of a `rollcall-agent` process that is killed and restarted.

use std::{ffi::OsString, future::pending, path::PathBuf, sync::Arc, time::Duration};

use anyhow::ensure;
use rollcall_proto::{
    api::InvokeRequest,
    client::{Client, ReplyStream},
};

use super::{tally::ChurnEvent, targets::Targets};
use crate::{Cluster, Process, binaries, call, pattern};

/// The ID of the agent's device, and its group.
pub(super) const DEVICE: &str = "streamer";
const STREAM_BYTES: usize = 100_000;
const STREAM_INTERVAL: Duration = Duration::from_millis(500);

/// The command line of the agent.
pub(super) struct StreamAgent {
    program: PathBuf,
    arguments: Vec<OsString>,
    log: PathBuf,
}

impl StreamAgent {
    pub(super) async fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let servers = cluster.device_urls().join(",");
        let flags = [
            ["--server", &servers],
            ["--device-id", DEVICE],
            ["--group", DEVICE],
            ["--capacity", "16"],
            ["--action", "reply=exec:cat"],
            ["--action", "tunnel=pipe:cat"],
        ];
        let mut arguments: Vec<_> = flags.as_flattened().iter().map(OsString::from).collect();
        arguments.extend(["--ca".into(), cluster.certificates()?.file("ca.pem").into()]);
        let log = cluster.scratch().path().join("agent.log");
        Ok(Self { program: binaries().await?.agent.clone(), arguments, log })
    }
}

/// Runs the agent. Dropping the future kills it.
pub(super) async fn serve(targets: Arc<Targets>, _round: u64) -> anyhow::Result<()> {
    let StreamAgent { program, arguments, log } = &targets.stream_agent;
    let _agent = Process::spawn(DEVICE, program, arguments, log)?;
    pending().await
}

/// Opens streams and tunnels until one fails. Half of the replies are read by the client, and half by a
/// node on its behalf. One tunnel stays open until it is abandoned at the end.
pub(super) async fn open(targets: Arc<Targets>, round: u64) -> anyhow::Result<()> {
    let client = targets.client()?;
    let mut service = targets.api(round)?.streams();
    let request = InvokeRequest { payload: pattern(STREAM_BYTES), ..call(DEVICE, "reply") };
    let _abandoned = client.tunnel(call(DEVICE, "tunnel")).await?;
    loop {
        echo_through_tunnel(&client).await?;
        targets.tally.add(ChurnEvent::Tunnelled);
        targets.pause(STREAM_INTERVAL).await;

        read_to_end(client.stream_reply(request.clone()).await?).await?;
        targets.tally.add(ChurnEvent::Streamed);
        targets.pause(STREAM_INTERVAL).await;

        let mut pieces = service.stream_reply(request.clone()).await?.into_inner();
        while pieces.message().await?.is_some() {}
        targets.tally.add(ChurnEvent::Streamed);
        targets.pause(STREAM_INTERVAL).await;
    }
}

async fn echo_through_tunnel(client: &Client) -> anyhow::Result<()> {
    let (reader, mut writer) = client.tunnel(call(DEVICE, "tunnel")).await?;
    let write = async {
        writer.write(pattern(STREAM_BYTES)).await?;
        anyhow::Ok(writer.finish().await?)
    };
    tokio::try_join!(write, read_to_end(reader)).map(drop)
}

async fn read_to_end(mut stream: ReplyStream) -> anyhow::Result<()> {
    let mut bytes = 0;
    while let Some(piece) = stream.next_piece().await? {
        bytes += piece.len();
    }
    ensure!(bytes == STREAM_BYTES, "the stream ended after {bytes} of {STREAM_BYTES} bytes");
    Ok(())
}
