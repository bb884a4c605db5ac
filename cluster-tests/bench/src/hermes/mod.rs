//! `bench hermes`: reproduces the workload under which Rollcall's predecessor collapsed.
//!
//! Fifty phones serve two kinds of call: short "signature" calls, and "business" calls that take 20
//! s and return 500 KB. Their apps restart regularly, and a failed access point cuts off 20 of the
//! phones for a minute.
//!
//! The goals are that no result arrives after its deadline, that signature calls to the other 30
//! phones keep their success rate and at most double their p99 latency, and that the three nodes
//! use at most 4 GiB of memory.

mod calls;
pub(crate) mod devices;
mod nodes;
mod tally;

use std::{process::ExitCode, sync::Arc, time::Duration};

use clap::Args;
use rollcall_cluster_tests::ClusterPlan;
use tokio::time::sleep;

use crate::{
    limits::{HERMES_AFTER, HERMES_CALM, HERMES_DEAD},
    report::{Bound, Figure, ReportOptions},
};
use calls::Load;
use devices::Sites;
use nodes::ResourceMeter;
use tally::{Kind, Phase, Tally};

const LATE: &str = "calls completed after their deadline";
const CALM_GOOD: &str = "healthy site, signature success before outage";
const DEAD_GOOD: &str = "healthy site, signature success during outage";
const CALM_P99: &str = "healthy site, signature p99 before outage";
const DEAD_P99: &str = "healthy site, signature p99 during outage";
const BUSINESS: &str = "healthy site, business success during outage";
const CPU: &str = "CPU usage of three nodes (100% is one core)";
const RSS: &str = "peak memory of three nodes";

/// Options of `bench hermes`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Duration of the outage that cuts off 20 devices, in seconds.
    #[arg(long, default_value_t = HERMES_DEAD.as_secs())]
    dead_s: u64,
}

fn declared() -> Vec<Figure> {
    use Bound::{AtLeast, AtMost};
    vec![
        Figure::new(LATE, "calls").goal(AtMost(0.0)),
        Figure::new(CALM_GOOD, "%"),
        Figure::new(DEAD_GOOD, "%").against(CALM_GOOD, AtLeast(0.999)),
        Figure::new(CALM_P99, "µs"),
        Figure::new(DEAD_P99, "µs").against(CALM_P99, AtMost(2.0)),
        Figure::new(BUSINESS, "%"),
        Figure::new(CPU, "%"),
        Figure::new(RSS, "MiB").goal(AtMost(4_096.0)),
    ]
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let mut report = options.report.begin("Fifty phones with long calls", declared()).await?;
    let cluster = ClusterPlan::of(3).beside_another().start().await?;
    let sites = Sites::start(&cluster.device_urls()).await?;
    cluster.caught_up(rollcall_cluster_tests::SPREAD_TIMEOUT).await?;
    let tally = Arc::new(Tally::default());
    let load = Load::start(&cluster, Arc::clone(&tally)).await?;
    let meter = ResourceMeter::start(&cluster)?;
    sleep(HERMES_CALM).await;
    tally.enter(Phase::Dead);
    sites.kill_access_point()?;
    sleep(Duration::from_secs(options.dead_s)).await;
    sites.restore_access_point()?;
    tally.enter(Phase::After);
    sleep(HERMES_AFTER).await;
    load.finish().await;
    let (cpu, rss) = meter.finish().await?;
    tally.outcomes().into_iter().for_each(|line| report.note(line));
    report.add(LATE, tally.late() as f64);
    report.add(CALM_GOOD, tally.answered(Kind::Signature, Phase::Calm) * 100.0);
    report.add(DEAD_GOOD, tally.answered(Kind::Signature, Phase::Dead) * 100.0);
    report.add(CALM_P99, tally.p99_us(Kind::Signature, Phase::Calm));
    report.add(DEAD_P99, tally.p99_us(Kind::Signature, Phase::Dead));
    report.add(BUSINESS, tally.answered(Kind::Business, Phase::Dead) * 100.0);
    report.add(CPU, cpu * 100.0);
    report.add(RSS, rss / 1_024.0 / 1_024.0);
    let code = report.finish()?;
    drop(sites);
    cluster.finish().await?;
    Ok(code)
}
