//! The `soak` binary: runs a cluster under continuous churn, for two hours by default, and reports
//! resource growth.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Parser;
use rollcall_cluster_tests::{
    binaries,
    soak::{Soak, cluster_plan, report},
};

/// Churns devices, callers, administrators and nodes. Checks that memory, open files, tasks and the
/// data directories level off under the load, and then return to their baseline.
///
/// A run takes 12 to 27 minutes longer than `--minutes`, and can share the machine with other
/// work.
#[derive(Debug, Parser)]
#[command(name = "soak")]
struct Cli {
    /// Duration of the churn phase, in minutes. Most trends are checked only from 45 minutes.
    #[arg(long, default_value_t = 120.0)]
    minutes: f64,
    /// Number of long-lived agents [default: 200].
    #[arg(long, value_parser = clap::value_parser!(u32).range(20..))]
    devices: Option<u32>,
    /// Calls per second to those agents [default: 200].
    #[arg(long)]
    calls_per_second: Option<u32>,
    /// Divides the rates of streams, broadcasts, administrative requests and other background load.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10))]
    slowdown: u32,
    /// Seed for all random choices.
    #[arg(long)]
    seed: Option<u64>,
    /// File that receives each node's resource usage every 10 seconds.
    #[arg(long, value_name = "FILE", default_value = "soak.tsv")]
    progress: PathBuf,
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let ran = runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(soak(Cli::parse())));
    ran.unwrap_or_else(|error| {
        eprintln!("soak: {error:#}");
        ExitCode::FAILURE
    })
}

async fn soak(cli: Cli) -> anyhow::Result<ExitCode> {
    let seed = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    binaries().await?;
    let churn = Duration::try_from_secs_f64(cli.minutes * 60.0).context("invalid value for --minutes")?;
    eprintln!("seed {seed}; progress goes to {}", cli.progress.display());
    let mut soak = Soak::lasting(churn, seed, cli.progress);
    soak.devices = cli.devices.unwrap_or(soak.devices);
    soak.calls_per_second = cli.calls_per_second.unwrap_or(soak.calls_per_second);
    soak.slowdown = cli.slowdown;
    // Do not acquire a cluster slot, so that concurrent tests can still use all slots.
    let soaked = soak.run(cluster_plan().beside_another()).await?;
    println!("{}", report(&soaked));
    println!("{}", soaked.verdict());
    Ok(if soaked.is_green() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
