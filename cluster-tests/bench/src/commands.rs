//! `bench commands`: measures how many device commands per second three nodes store for offline
//! devices.
//!
//! The goal is to match single puts on a three-node etcd cluster that uses the same disk.

mod rollout;

use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use rollcall_agent::{AgentState, Device, Site};
use rollcall_cluster_tests::{Cluster, ClusterPlan, SPREAD_TIMEOUT, command_to};
use rollcall_proto::api::{SendCommandRequest, command_service_client::CommandServiceClient};
use tonic::transport::Channel;

use self::rollout::Method;
use crate::{
    limits::{COMMAND_CONNECTIONS, OUTSTANDING, PAYLOAD_BYTES, ROUNDS, SAMPLE, SLOTS},
    load::{self, Caller},
    registry::etcd::Etcd,
    report::{Figure, ReportOptions},
    router::unary::connect,
};

const STORED: &str = "device commands stored, 3,072 outstanding";
const PUTS: &str = "etcd, 3 nodes, single puts, 3,072 outstanding";
const GROUP: &str = "away";

/// Options of `bench commands`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of interleaved measurement rounds.
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
    /// Measure a rollout and a plain group send instead: deliver each to this many connected devices,
    /// and cancel each while they are offline.
    #[arg(long, value_name = "DEVICES", conflicts_with = "rounds", value_parser = clap::value_parser!(u64).range(1..))]
    rollout: Option<u64>,
    /// Skip the rollout, for nodes of version 0.3.0. `ROLLCALL_BINARIES=DIRECTORY` selects their binaries.
    #[arg(long, requires = "rollout")]
    group_send_only: bool,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    if let Some(devices) = options.rollout {
        let methods: &[Method] = if options.group_send_only {
            &[Method::GroupSend]
        } else {
            &[Method::Rollout, Method::GroupSend]
        };
        return Box::pin(rollout::run(&options.report, devices, methods)).await;
    }
    let figures = vec![Figure::new(STORED, "commands/s").beside(PUTS), Figure::new(PUTS, "puts/s")];
    let mut report = options.report.begin("Device commands", figures)?;
    report.note(format!(
        "each command is a separate request with a payload of {PAYLOAD_BYTES} bytes, and is acknowledged once a majority of nodes has written it to disk"
    ));
    // Start even if tests are running other clusters on this machine. The report includes the load
    // average, which reveals such interference.
    let cluster = ClusterPlan::of(3).beside_another().flag("connect-rate", "1000000").start().await?;
    make_known(&cluster).await?;
    let etcd = match Etcd::start().await {
        Ok(etcd) => Some(etcd),
        Err(error) => {
            report.not_run("etcd", &format!("{error:#}"));
            None
        }
    };
    for _ in 0..options.rounds {
        report.add(STORED, load::rate(senders(&cluster).await?, SAMPLE).await?);
        if let Some(etcd) = &etcd {
            report.add(PUTS, load::rate(etcd.puts(OUTSTANDING), SAMPLE).await?);
        }
    }
    let code = report.finish();
    etcd.map_or(Ok(()), Etcd::finish)?;
    cluster.finish().await?;
    Ok(code)
}

fn device_id(number: usize) -> String {
    format!("away-{number:05}")
}

/// Registers one device per sender. Each device attaches once and then stays offline.
async fn make_known(cluster: &Cluster) -> anyhow::Result<()> {
    let (urls, numbers): (_, Vec<usize>) = (cluster.device_urls(), (0..OUTSTANDING).collect());
    for (site, numbers) in numbers.chunks(SLOTS as usize).enumerate() {
        let devices = numbers.iter().map(|number| Device::new(device_id(*number)).group(GROUP));
        let server = urls[site % urls.len()].clone();
        let site = devices.fold(Site::builder([server]), |site, device| site.device(device)).start();
        for number in numbers {
            let mut state =
                site.state("default", &device_id(*number)).context("the device is missing from its site")?;
            state.wait_for(AgentState::is_attached).await?;
        }
        site.shutdown().await;
    }
    cluster.caught_up(SPREAD_TIMEOUT).await
}

async fn senders(cluster: &Cluster) -> anyhow::Result<Vec<Sender>> {
    let mut channels = Vec::new();
    for _ in 0..COMMAND_CONNECTIONS {
        for node in &cluster.nodes {
            channels.push(connect(&node.api_url()).await?);
        }
    }
    let sender = |number: usize| Sender {
        client: CommandServiceClient::new(channels[number % channels.len()].clone()),
        request: SendCommandRequest {
            payload: vec![b'x'; PAYLOAD_BYTES].into(),
            ..command_to(&device_id(number), GROUP, "echo")
        },
    };
    Ok((0..OUTSTANDING).map(sender).collect())
}

/// Sends commands to one device sequentially.
struct Sender {
    client: CommandServiceClient<Channel>,
    request: SendCommandRequest,
}

impl Caller for Sender {
    async fn call(&mut self) -> anyhow::Result<u64> {
        self.client.send_command(self.request.clone()).await?;
        Ok(1)
    }
}
