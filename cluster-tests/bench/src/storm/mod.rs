//! `bench storm`: kills one of three nodes, so that all of its devices reconnect simultaneously.
//!
//! The benchmark measures the time until the devices are attached again, and the p99 latency of the
//! calls to other devices that were due in that time.
//!
//! Real devices have their own CPUs. These share the nodes', so by default they run only when a CPU is
//! idle. A plain gRPC echo server is called at the same time. Its slowdown is what any process on the
//! machine suffers, for example while the kernel closes the killed node's sockets.

pub(crate) mod devices;

use std::{cell::Cell, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use futures::FutureExt;
use rollcall_agent::Access;
use rollcall_cluster_tests::{ClusterPlan, SPREAD_TIMEOUT};
use tokio::time::Instant;

use crate::{
    children::Helper,
    limits::{SMALL_RATE, STORM_CALLS, STORM_CALM, STORM_DEVICES},
    load, processor,
    report::{Bound, Figure, Report, ReportOptions},
    router::{
        devices as called, raw_echo,
        unary::{UnaryCaller, connect, connect_as, echo},
    },
    stats::Latencies,
};

const CALM: &str = "calls to other devices before the storm, p99";
const STORMY: &str = "calls to other devices during the storm, p99";
const ECHO_CALM: &str = "gRPC echo before the storm, p99";
const ECHO_STORMY: &str = "gRPC echo during the storm, p99";
const CPU: &str = "CPU time of the remaining nodes";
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
    /// Use mutual TLS on every connection.
    #[arg(long)]
    tls: bool,
    /// Run the devices at the same CPU priority as the nodes.
    #[arg(long)]
    compete: bool,
    /// Number of storms, each in a new cluster.
    #[arg(long, default_value_t = 1)]
    rounds: usize,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let figures = vec![
        Figure::new(CALM, "µs"),
        Figure::new(STORMY, "µs").against(CALM, Bound::AtMost(3.0)),
        Figure::new(ECHO_CALM, "µs"),
        Figure::new(ECHO_STORMY, "µs").beside(ECHO_CALM),
        Figure::new(CPU, "s"),
        Figure::new(HALF, "s"),
        Figure::new(BACK, "s").goal(Bound::AtMost(10.0)),
    ];
    let mut report = options.report.begin("Reconnect storm", figures)?;
    let priority = if options.compete { "the nodes'" } else { "idle" };
    let security = if options.tls { "mutual TLS" } else { "plaintext" };
    report.note(format!("{} devices at {priority} priority, {security}", options.devices));
    for _ in 0..options.rounds {
        storm(&options, &mut report).await?;
    }
    Ok(report.finish())
}

async fn storm(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let mut plan = ClusterPlan::of(3).beside_another();
    if let Some(rate) = options.connect_rate {
        plan = plan.flag("connect-rate", &rate.to_string());
    }
    if options.tls {
        plan = plan.secured();
    }
    let cluster = plan.start().await?;
    let certificates = options.tls.then(|| cluster.certificates()).transpose()?;
    let urls = cluster.device_urls();
    let called = called::start(&urls[..2], certificates).await?;
    // The devices attach to the third node first, and fail over to the others.
    let mut arguments =
        vec!["storm-devices".to_owned(), options.devices.to_string(), urls[2].clone(), urls.join(",")];
    arguments.extend(certificates.map(|it| format!("--certificates={}", it.directory().display())));
    let policy = if options.compete { "--other" } else { "--idle" };
    let mut devices = Helper::start_by(&["chrt", policy, "0"].map(String::from), &arguments)?;
    devices.expect("attached").await?;
    cluster.caught_up(SPREAD_TIMEOUT).await?;

    let access = certificates.map_or_else(|| Ok(Access::default()), |it| it.access(Some("harness")))?;
    let caller =
        UnaryCaller::new(connect_as(&cluster.nodes[0].api_url(), &access).await?, echo(&called::group(1)));
    let (_echo_server, echo_url) = raw_echo::start().await?;
    let echo_caller = UnaryCaller::new(connect(&echo_url).await?, echo(""));
    let measure = |window| {
        futures::future::try_join(
            load::timeline(caller.clone(), SMALL_RATE, window),
            load::timeline(echo_caller.clone(), SMALL_RATE / 2.0, window),
        )
    };
    let (calls, echoes) = measure(STORM_CALM).await?;
    report.add(CALM, p99(&calls, Instant::now()));
    report.add(ECHO_CALM, p99(&echoes, Instant::now()));

    let cpu_before = processor::seconds(&cluster.nodes[..2])?;
    let begun = Instant::now();
    cluster.nodes[2].kill9()?;
    let are_back = Cell::new(false);
    let measure_storm = async {
        let (mut calls, mut echoes) = (Vec::new(), Vec::new());
        while !are_back.get() {
            let window = measure(STORM_CALLS).await?;
            calls.extend(window.0);
            echoes.extend(window.1);
        }
        anyhow::Ok((calls, echoes))
    };
    let reconnect = back(&mut devices, begun).inspect(|_| are_back.set(true));
    let ((calls, echoes), (half, all)) = tokio::try_join!(measure_storm, reconnect)?;
    report.add(STORMY, p99(&calls, begun + all));
    report.add(ECHO_STORMY, p99(&echoes, begun + all));
    report.add(CPU, processor::seconds(&cluster.nodes[..2])? - cpu_before);
    report.add(HALF, half.as_secs_f64());
    report.add(BACK, all.as_secs_f64());
    for (name, timeline, rate) in [("call", calls, SMALL_RATE), ("echo", echoes, SMALL_RATE / 2.0)] {
        let periods = timeline.chunks((rate / 4.0) as usize);
        let slowest: Vec<_> =
            periods.filter_map(|it| it.iter().map(|(_, took)| took.as_millis()).max()).collect();
        eprintln!("slowest {name} of each quarter second, in ms: {slowest:?}");
    }
    drop((devices, called));
    cluster.nodes[2].start()?;
    cluster.finish().await
}

/// Returns the p99 latency, in microseconds, of the calls that were due before `end`.
fn p99(timeline: &[(Instant, Duration)], end: Instant) -> f64 {
    let latencies = timeline.iter().filter(|(due, _)| *due < end).map(|(_, took)| *took);
    Latencies::of(latencies.collect()).percentile_us(0.99)
}

async fn back(devices: &mut Helper, since: Instant) -> anyhow::Result<(Duration, Duration)> {
    devices.expect("half").await.context("failed to wait for half of the devices to reconnect")?;
    let half = since.elapsed();
    devices.expect("back").await.context("failed to wait for all devices to reconnect")?;
    Ok((half, since.elapsed()))
}
