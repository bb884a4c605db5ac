//! `bench instructions`: counts the instructions and system calls per call with callgrind.
//!
//! Each figure is the difference between a long and a short run in the same processes, which
//! excludes startup and connection setup.
//!
//! By default, the whole path of a call runs [on one thread](one_thread). Use this count to compare
//! the cost before and after a change.
//!
//! `--by-process` breaks the cost down by process, but its counts depend on scheduling. With a
//! compiler running on the same machine, the counts of one binary were up to 30% lower with 256
//! calls in flight, and up to 20% higher with one.

mod budgets;
pub(crate) mod caller;
mod callgrind;
pub(crate) mod one_thread;
mod scenario;
mod setup;

use std::{path::PathBuf, process::ExitCode};

use anyhow::{Context, ensure};
use clap::Args;

use crate::report::{Figure, ReportOptions};
use budgets::Budgets;
use scenario::{Route, Scenario, Station};
use setup::Setup;

/// Options of `bench instructions`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of measurements per figure.
    #[arg(long, default_value_t = 2)]
    rounds: usize,
    /// Measure only the scenarios whose names contain this string, such as `InvokeStream` or
    /// `other node, 256`.
    #[arg(long, default_value = "")]
    only: String,
    /// Count the caller, each node and the agent in separate processes. Requires an idle machine.
    #[arg(long)]
    by_process: bool,
    /// Keep the profiles of the last round in this directory, for `callgrind_annotate`.
    #[arg(long, value_name = "FOLDER")]
    profile: Option<PathBuf>,
    /// Fail if a scenario exceeds its budget in this file, normally cluster-tests/bench/budgets.txt.
    #[arg(long, value_name = "FILE", conflicts_with = "by_process")]
    budgets: Option<PathBuf>,
}

/// The routes and processes to measure, and the title of their report.
struct Plan {
    title: &'static str,
    method: &'static str,
    routes: &'static [Route],
    stations: &'static [Station],
}

const WHOLE: Plan = Plan {
    title: "Instructions per call",
    method: "caller, nodes and agent together, on one thread with a paused clock; each round uses a new process",
    routes: &Route::ALL,
    stations: &[Station::Whole],
};

const BY_PROCESS: Plan = Plan {
    title: "Instructions per call, by process",
    method: "each process has one worker thread; other load on the machine affects these counts",
    routes: &[Route::Forwarded, Route::Local],
    stations: &[Station::Caller, Station::Entry, Station::Holder, Station::Agent],
};

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    callgrind::check()?;
    let budgets = options.budgets.as_deref().map(Budgets::load).transpose()?;
    let plan = if options.by_process { BY_PROCESS } else { WHOLE };
    let mut scenarios = Scenario::all(plan.routes);
    scenarios.retain(|one| one.to_string().contains(&options.only));
    ensure!(!scenarios.is_empty(), "no scenario matches {:?}", options.only);
    if let Some(directory) = &options.profile {
        std::fs::create_dir_all(directory)
            .with_context(|| format!("cannot create {}", directory.display()))?;
    }
    let mut figures = Vec::new();
    for scenario in &scenarios {
        for station in plan.stations.iter().filter(|station| scenario.passes(**station)) {
            let [instructions, system_calls] = scenario.figures(*station);
            figures.extend([
                Figure::new(instructions, "instructions"),
                Figure::new(system_calls, "system calls"),
            ]);
        }
    }
    let mut report = options.report.begin(plan.title, figures)?;
    report.note("counted by callgrind, excluding the kernel; the number in each name is the number of calls in flight");
    report.note("under callgrind, every clock read is a system call");
    report.note(plan.method);
    for _ in 0..options.rounds {
        let mut setup = if options.by_process { Setup::apart().await? } else { Setup::one_thread().await? };
        for scenario in &scenarios {
            for (station, cost) in setup.measure(scenario, options.profile.as_deref()).await? {
                let [instructions, system_calls] = scenario.figures(station);
                report.add(&instructions, cost.instructions);
                report.add(&system_calls, cost.system_calls);
            }
        }
        setup.finish().await?;
    }
    let code = report.finish();
    if let Some(budgets) = budgets {
        let names = scenarios.iter().map(Scenario::to_string);
        let violations: Vec<_> =
            names.filter_map(|name| budgets.check(&name, report.median(&name)).err()).collect();
        ensure!(violations.is_empty(), "{}", violations.join("\n"));
    }
    Ok(code)
}
