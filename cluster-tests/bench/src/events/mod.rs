//! `bench events`: measures lossless event throughput from many devices to three subscribers, one
//! per node, and compares it with publish/subscribe on three NATS servers.

pub(crate) mod emitting;
mod flow;

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use futures::StreamExt;
use rollcall_cluster_tests::{Cluster, ClusterPlan};
use rollcall_proto::api::{SubscribeEventsRequest, event_service_client::EventServiceClient};

use self::{emitting::TOPIC, flow::Flow};
use crate::{
    limits::{EMITTING_DEVICES, EVENT_CONNECTIONS, PAYLOAD_BYTES, ROUNDS},
    nats_servers::NatsServers,
    report::{Figure, ReportOptions},
    router::unary::connect,
};

const OURS: &str = "events of devices, to three subscribers";
const NATS: &str = "NATS, publish to three subscribers";

/// Options of `bench events`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of devices, which emit events in turn.
    #[arg(long, default_value_t = EMITTING_DEVICES)]
    devices: usize,
    /// Number of interleaved measurement rounds.
    #[arg(long, default_value_t = ROUNDS)]
    rounds: usize,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let figures = vec![Figure::new(OURS, "events/s").beside(NATS), Figure::new(NATS, "events/s")];
    let mut report = options.report.begin("Events", figures)?;
    report.note(format!(
        "{} devices over {EVENT_CONNECTIONS} connections, a subscriber on each of three nodes; payloads of {PAYLOAD_BYTES} bytes; no events are lost",
        options.devices
    ));
    // Start even if tests are running other clusters on this machine. The report includes the load
    // average, which reveals such interference.
    let cluster = ClusterPlan::of(3).beside_another().start().await?;
    let mut ours = of_rollcall(&cluster, options.devices).await?;
    let mut nats = match of_nats(options.devices).await {
        Ok(nats) => Some(nats),
        Err(error) => {
            report.not_run("NATS", &format!("{error:#}"));
            None
        }
    };
    for _ in 0..options.rounds {
        report.add(OURS, ours.rate().await?);
        if let Some((_, flow)) = &mut nats {
            report.add(NATS, flow.rate().await?);
        }
    }
    let code = report.finish();
    drop(ours);
    if let Some((servers, flow)) = nats {
        drop(flow);
        servers.finish()?;
    }
    cluster.finish().await?;
    Ok(code)
}

async fn of_rollcall(cluster: &Cluster, devices: usize) -> anyhow::Result<Flow> {
    let mut flow = Flow::start("emitting-devices", devices, &cluster.device_urls()).await?;
    for node in &cluster.nodes {
        let mut client = EventServiceClient::new(connect(&node.api_url()).await?);
        let request = SubscribeEventsRequest { topic: TOPIC.to_owned(), ..Default::default() };
        let mut events = client.subscribe_events(request).await?.into_inner();
        // The first message confirms that the subscription is active.
        events.message().await?;
        flow.subscribe(events.map(|message| {
            let message = message?;
            ensure!(message.lost == 0, "{} events were lost", message.lost);
            Ok(())
        }));
    }
    flow.connected().await?;
    Ok(flow)
}

async fn of_nats(devices: usize) -> anyhow::Result<(NatsServers, Flow)> {
    let servers = NatsServers::start().await?;
    let mut flow = Flow::start("publishers", devices, &servers.urls).await?;
    for url in &servers.urls {
        let client = async_nats::connect(url).await?;
        let events = client.subscribe(format!("{TOPIC}.*")).await?;
        client.flush().await?;
        flow.subscribe(events.map(|_event| Ok(())));
    }
    flow.connected().await?;
    Ok((servers, flow))
}
