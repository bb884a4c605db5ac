//! `bench sizes`: measures the nodes' memory and disk usage per device, and extrapolates it to a
//! given fleet size for capacity planning.

pub(crate) mod devices;

use std::{path::Path, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Args;
use rollcall_cluster_tests::{ClusterPlan, Node, host::footprint::directory_bytes};
use tokio::time::sleep;

use crate::{
    children::Helper,
    limits::{FOUNDERS, IDLE_CONNECTIONS, SESSIONS, SHARED_CONNECTIONS, SLOTS},
    registry::batcher::Registries,
    report::{Figure, Report, ReportOptions},
    router::memory,
};

const EMPTY: &str = "memory of a node without devices";
const CONNECTION: &str = "memory per device with its own TLS connection";
const SHARED: &str = "memory per device on a shared TLS connection";
const REPLICA: &str = "replicated memory per device on each node";
const DISK: &str = "peak disk usage per device on each node";

/// Delay between attaching devices and measuring memory, long enough for each to respond to a ping.
const QUIET: Duration = Duration::from_secs(6);
/// Interval for sampling the size of a data directory while it fills.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
const MIB: f64 = 1024.0 * 1024.0;

/// Options of `bench sizes`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of devices for which to estimate each node's requirements.
    #[arg(long, default_value_t = 100_000)]
    devices: u32,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let names = [EMPTY, CONNECTION, SHARED, REPLICA, DISK];
    let figures = names.map(|name| Figure::new(name, "bytes")).into();
    let mut report = options.report.begin("Sizes", figures)?;
    connections(&mut report).await?;
    replicas(&mut report).await?;
    let needed = needed(&report, options.devices.into()).context("some figures were not measured")?;
    report.note(needed);
    Ok(report.finish())
}

/// Measures the memory per connected device. Each measurement uses a different node, because reuse
/// of freed memory would hide growth.
async fn connections(report: &mut Report) -> anyhow::Result<()> {
    let plan = ClusterPlan::of(3).beside_another().secured().flag("connect-rate", "1000000");
    let cluster = plan.start().await?;
    let directory = cluster.certificates()?.directory().to_owned();
    report.add(EMPTY, memory::of(&cluster.nodes[2])?);
    report.add(CONNECTION, growth(&cluster.nodes[2], &directory, IDLE_CONNECTIONS, 1).await?);
    report.add(SHARED, growth(&cluster.nodes[1], &directory, SHARED_CONNECTIONS, SLOTS as usize).await?);
    cluster.finish().await
}

/// Returns the growth of the node's memory per device, for `connections` connections with `each`
/// devices.
async fn growth(node: &Node, certificates: &Path, connections: usize, each: usize) -> anyhow::Result<f64> {
    let before = memory::of(node)?;
    let certificates = certificates.display().to_string();
    let numbers = [connections, each].map(|number| number.to_string());
    let arguments =
        [["sized-devices".to_owned(), node.device_url(), certificates].as_slice(), &numbers].concat();
    let mut devices = Helper::start(&arguments)?;
    devices.expect("attached").await?;
    sleep(QUIET).await;
    let grown = memory::of(node)? - before;
    devices.kill().await?;
    Ok(grown / (connections * each) as f64)
}

/// Measures the replicated state per device, which every node stores regardless of where the device
/// is connected: the record and session in memory, in the log and in snapshots.
async fn replicas(report: &mut Report) -> anyhow::Result<()> {
    let mut registries = Registries::start().await?;
    let directory = registries.directory().to_owned();
    let (before, _) = registries.footprint()?;
    let while_filled = peak_bytes(&directory, registries.fill(SESSIONS)).await?;
    let (filled, _) = registries.footprint()?;
    let while_saved = peak_bytes(&directory, registries.snapshot()).await?;
    let (saved, _) = registries.footprint()?;
    let copies = (SESSIONS * FOUNDERS as u64) as f64;
    report.add(REPLICA, filled.max(saved).saturating_sub(before) as f64 / copies);
    report.add(DISK, while_filled.max(while_saved) as f64 / copies);
    registries.finish().await
}

/// Returns the peak size of `directory` while `done` runs.
async fn peak_bytes<T>(
    directory: &Path,
    done: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<u64> {
    tokio::pin!(done);
    let mut peak = 0;
    loop {
        tokio::select! {
            done = &mut done => return done.map(|_| peak),
            // Ignore errors, because files may be deleted during the scan.
            () = sleep(SAMPLE_INTERVAL) => peak = peak.max(directory_bytes(directory).unwrap_or_default()),
        }
    }
}

/// Estimates the requirements of each of three nodes for `devices` devices with dedicated
/// connections.
fn needed(report: &Report, devices: f64) -> Option<String> {
    let of = |name| report.median(name);
    let replica = of(EMPTY)? + devices * of(REPLICA)?;
    let memory = |held: f64| (replica + held * of(CONNECTION).unwrap_or_default()) / MIB;
    let (all, one_lost, disk) = (memory(devices / 3.0), memory(devices / 2.0), devices * of(DISK)? / MIB);
    Some(format!(
        "{devices} devices on three nodes: {all:.0} MiB of memory each, {one_lost:.0} MiB after losing one node, {disk:.0} MiB of disk"
    ))
}
