//! `bench churn`: opens and closes sessions on three registries for several minutes. The goal is
//! that memory and disk usage stay flat.

use std::{
    fs::File,
    io::Write,
    path::PathBuf,
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::Context;
use clap::Args;
use rollcall_cluster_tests::results::Trend;

use super::batcher::Registries;
use crate::limits::{CHURN_LINE, OUTSTANDING};

/// Options of `bench churn`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Duration of the run in minutes.
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// File that receives a line of progress every ten seconds.
    #[arg(long, default_value = "bench-churn.tsv")]
    progress: PathBuf,
}

/// Runs the benchmark, recording the change rate, memory and disk usage.
pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let path = options.progress.display();
    let mut progress = File::create(&options.progress).with_context(|| format!("cannot write {path}"))?;
    writeln!(progress, "# {}", rollcall_cluster_tests::build_under_test()?)?;
    writeln!(progress, "seconds\tchanges_per_s\tresident_mib\tdisk_mib")?;
    eprintln!("writing progress to {path}");
    let mut lines = Vec::new();
    let mut registries = Registries::start().await?;
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_secs(options.minutes * 60) {
        let rate = registries.rate(OUTSTANDING, CHURN_LINE.as_millis()).await?;
        let (resident, disk) = registries.footprint()?;
        let seconds = begun.elapsed().as_secs();
        let line = format!("{seconds}\t{rate:.0}\t{}\t{}", resident >> 20, disk >> 20);
        writeln!(progress, "{line}")?;
        eprintln!("{line}");
        lines.push((resident, disk));
    }
    registries.finish().await?;
    let (resident, disk): (Vec<u64>, Vec<u64>) = lines.into_iter().unzip();
    for (what, bytes) in [("resident memory", resident), ("disk", disk)] {
        let verdict = verdict(&bytes);
        writeln!(progress, "# {what}: {verdict}")?;
        println!("{what} of all three nodes: {verdict}");
    }
    Ok(ExitCode::SUCCESS)
}

/// Describes the trend of `bytes` and whether it is flat.
fn verdict(bytes: &[u64]) -> String {
    let Some(trend) = Trend::of(bytes) else {
        return "the run was too short to determine a trend".to_owned();
    };
    let verdict = if trend.is_flat() { "reached" } else { "MISSED" };
    let (before, last, growth) = (trend.before >> 20, trend.last >> 20, trend.growth_percent());
    format!("at most {before} MiB, then {last} MiB: {growth:+.1} %; goal flat: {verdict}")
}
