//! `bench http`: measures the throughput of plain HTTP calls on three nodes. The goal for a device
//! on the same node is 60% of the rate of a bare hyper echo server.
//!
//! Each caller has a dedicated connection, so calls reach a device's stream one at a time. To batch
//! them, the stream yields to other tasks before it writes a single call
//! (`node/server/src/api/grpc/device/stream.rs`). Running the stream in a separate task improved
//! throughput less.

mod caller;
pub(crate) mod raw_echo;

use std::process::ExitCode;

use clap::Args;
use rollcall_cluster_tests::{ClusterPlan, SPREAD_TIMEOUT};

use self::caller::HttpCaller;
use crate::{
    limits::{self, CALLERS, SAMPLE},
    load,
    report::{Figure, ReportOptions},
    router::devices,
};

const RAW: &str = "bare hyper echo";
const LOCAL: &str = "call by HTTP, device on the same node";
const REMOTE: &str = "call by HTTP, device on another node";

/// Options of `bench http`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of interleaved measurement rounds.
    #[arg(long, default_value_t = limits::ROUNDS)]
    rounds: usize,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let figures = vec![
        Figure::new(RAW, "requests/s"),
        Figure::new(LOCAL, "calls/s").beside(RAW),
        Figure::new(REMOTE, "calls/s").beside(RAW),
    ];
    let mut report = options.report.begin("Calls by HTTP", figures)?;
    report.note(format!(
        "{CALLERS} callers, each with a dedicated HTTP/1.1 connection; payloads of {} bytes",
        limits::PAYLOAD_BYTES
    ));
    // Start even if tests are running other clusters on this machine. The report includes the load
    // average, which reveals such interference.
    let cluster = ClusterPlan::of(3).beside_another().start().await?;
    let _devices = devices::start(&cluster.device_urls(), None).await?;
    let (_raw, raw) = raw_echo::start().await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let entry = cluster.nodes[0].api_url();
    let route = |node| format!("{entry}/v1/groups/{}/actions/echo", devices::group(node));
    let sides = [(RAW, raw), (LOCAL, route(0)), (REMOTE, route(1))];
    for _ in 0..options.rounds {
        for (name, url) in &sides {
            let callers = HttpCaller::many(url, CALLERS).await?;
            report.add(name, load::rate(callers, SAMPLE).await?);
        }
    }
    let code = report.finish();
    cluster.finish().await?;
    Ok(code)
}
