//! `bench instructions`: what a call costs each process that it passes, in instructions and system calls.
//!
//! Callgrind counts them. Each is the difference between a long run and a short one in the same processes: their start and their
//! connections do not count. Compare only runs on a quiet machine: beside a compiler, counts of the same binary were up to
//! three tenths lower with 256 calls in flight, and up to a fifth higher with one.

pub(crate) mod caller;
mod callgrind;
mod scenario;
mod setup;

use std::{path::PathBuf, process::ExitCode};

use anyhow::ensure;
use clap::Args;

use crate::report::{Figure, ReportOptions};
use scenario::Scenario;
use setup::Setup;

/// How instructions are counted.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// How often each figure is counted.
    #[arg(long, default_value_t = 2)]
    rounds: usize,
    /// Only calls whose names contain this, such as `InvokeStream` or `other node, 256`.
    #[arg(long, default_value = "")]
    only: String,
    /// Keep the profiles of the last round in this folder, for `callgrind_annotate`.
    #[arg(long, value_name = "FOLDER")]
    profile: Option<PathBuf>,
}

/// Counts instructions.
pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    callgrind::check()?;
    let scenarios: Vec<_> =
        Scenario::all().into_iter().filter(|one| one.to_string().contains(&options.only)).collect();
    ensure!(!scenarios.is_empty(), "no calls are named {:?}", options.only);
    let figures = scenarios.iter().flat_map(Scenario::figures).flat_map(|[instructions, system_calls]| {
        [Figure::new(instructions, "instructions"), Figure::new(system_calls, "system calls")]
    });
    let mut report = options.report.begin("Instructions per call", figures.collect()).await?;
    report.note("counted by callgrind, without the kernel's part; each process has one worker thread");
    let mut setup = Setup::start(options.profile).await?;
    for _ in 0..options.rounds {
        for scenario in &scenarios {
            let costs = setup.measure(scenario).await?;
            for ([instructions, system_calls], cost) in scenario.figures().zip(costs) {
                report.add(&instructions, cost.instructions);
                report.add(&system_calls, cost.system_calls);
            }
        }
    }
    let code = report.finish()?;
    setup.finish().await?;
    Ok(code)
}
