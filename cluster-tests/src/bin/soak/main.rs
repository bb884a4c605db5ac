//! `soak`: lets everything come and go for an hour, and says what grew.

use std::{path::PathBuf, process::ExitCode, time::Duration};

use anyhow::Context;
use clap::Parser;
use rollcall_cluster_tests::{
    binaries,
    results::{Provenance, write_section},
    soak::{HEADING, Soak, check_section, cluster_plan, report, section},
};

/// Lets devices, callers, administrators and nodes come and go, and looks whether memory, files, tasks and pending work return to
/// what they were.
///
/// It takes about twelve minutes more than the time between its two rests, and is made to run beside other work.
#[derive(Debug, Parser)]
#[command(name = "soak")]
struct Cli {
    /// How long everything comes and goes.
    #[arg(long, default_value_t = 60.0)]
    minutes: f64,
    /// What is left to chance follows from it.
    #[arg(long)]
    seed: Option<u64>,
    /// Where progress is written, a line each half minute.
    #[arg(long, value_name = "FILE", default_value = "soak.tsv")]
    progress: PathBuf,
    /// Also write the results as a section of this file, normally cluster-tests/bench/results.md.
    #[arg(long, value_name = "FILE")]
    results: Option<PathBuf>,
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
    let built = binaries().await?;
    // As it was when the programs were built: the tree may go on meanwhile.
    let from = match cli.results {
        Some(_) => Some(Provenance::look(built, None, seed)?),
        None => None,
    };
    let churn = Duration::try_from_secs_f64(cli.minutes * 60.0).context("--minutes")?;
    eprintln!("seed {seed}; progress goes to {}", cli.progress.display());
    // Tests may have both of their turns meanwhile.
    let soaked = Soak::lasting(churn, seed, cli.progress).run(cluster_plan().beside_another()).await?;
    println!("{}", report(&soaked));
    if let (Some(file), Some(from)) = (&cli.results, &from) {
        let section = section(&soaked, from);
        check_section(&section).context("these results are not written")?;
        write_section(file, HEADING, &section)?;
    }
    println!("{}", soaked.verdict());
    Ok(if soaked.is_green() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
