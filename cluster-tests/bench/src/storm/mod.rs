//! `bench storm`: kills one of three nodes, so that all of its devices reconnect simultaneously.
//!
//! The benchmark measures the time until the devices are attached again, and the p99 latency of
//! calls to other devices. The goal is that this latency at most doubles.
//!
//! Nodes limit the rate of new connections, and `--connect-rate` overrides the limit. A limit of
//! 500 per second cuts the p99 latency of other calls to a fifth of its value without a limit, but
//! reconnecting takes twice as long. At 1,000 per second, half of the CPU time goes to the devices
//! themselves, which share two cores with the nodes. Leaving waiting connections in the kernel's
//! accept queue avoids that cost, but lets a single address starve all others.

pub(crate) mod devices;

use std::{process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use rollcall_cluster_tests::ClusterPlan;
use tokio::time::Instant;

use crate::{
    children::Helper,
    limits::{SMALL_RATE, STORM_CALLS, STORM_DEVICES},
    load,
    report::{Bound, Figure, ReportOptions},
    router::{
        devices as called,
        unary::{UnaryCaller, connect, echo},
    },
};

const CALM: &str = "calls to other devices before the storm, p99";
const STORMY: &str = "calls to other devices during the storm, p99";
const BACK: &str = "time until all devices have reattached";
const HALF: &str = "time until half of the devices have reattached";

/// Options of `bench storm`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of devices on the killed node, each with a dedicated connection.
    #[arg(long, default_value_t = STORM_DEVICES)]
    devices: usize,
    /// Device connections that each node admits per second. Defaults to the node's own default.
    #[arg(long)]
    connect_rate: Option<u32>,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let figures = vec![
        Figure::new(CALM, "µs"),
        Figure::new(STORMY, "µs").against(CALM, Bound::AtMost(2.0)),
        Figure::new(HALF, "s"),
        Figure::new(BACK, "s"),
    ];
    let mut report = options.report.begin("Reconnect storm", figures).await?;
    let count = options.devices;
    report.note(format!("{count} devices"));
    let plan = ClusterPlan::of(3).beside_another();
    let plan = match options.connect_rate {
        Some(rate) => plan.flag("connect-rate", &rate.to_string()),
        None => plan,
    };
    let cluster = plan.start().await?;
    let urls = cluster.device_urls();
    let called = called::start(&urls[..2], None).await?;
    // The devices attach to the third node first, and fail over to the others.
    let mut devices =
        Helper::start(&["storm-devices".to_owned(), count.to_string(), urls[2].clone(), urls.join(",")])?;
    devices.expect("attached").await?;
    cluster.caught_up(rollcall_cluster_tests::SPREAD_TIMEOUT).await?;
    let caller = UnaryCaller::new(connect(&cluster.nodes[0].api_url()).await?, echo(&called::group(1)));
    report.add(CALM, load::at_rate(caller.clone(), SMALL_RATE, STORM_CALLS).await?.percentile_us(0.99));
    let begun = Instant::now();
    cluster.nodes[2].kill9()?;
    let calls = load::at_rate(caller, SMALL_RATE, STORM_CALLS);
    let (calls, back) = tokio::join!(calls, back(&mut devices, begun));
    report.add(STORMY, calls?.percentile_us(0.99));
    let (half, all) = back?;
    report.add(HALF, half.as_secs_f64());
    report.add(BACK, all.as_secs_f64());
    let code = report.finish()?;
    drop((devices, called));
    cluster.nodes[2].start()?;
    cluster.finish().await?;
    Ok(code)
}

async fn back(devices: &mut Helper, since: Instant) -> anyhow::Result<(Duration, Duration)> {
    devices.expect("half").await.context("failed to wait for half of the devices to reconnect")?;
    let half = since.elapsed();
    devices.expect("back").await.context("failed to wait for all devices to reconnect")?;
    Ok((half, since.elapsed()))
}
