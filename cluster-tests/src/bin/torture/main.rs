//! The `torture` binary: runs the fault scenarios repeatedly and reports violations.

use std::{
    process::ExitCode,
    time::{Duration, Instant},
};

use anyhow::Context;
use clap::Parser;
use rollcall_cluster_tests::{
    binaries, binaries_with_faults,
    invariants::Violation,
    results::{RunStats, TortureResult, table, verdict},
    scenarios::{
        NextRun, RunReport, SCENARIOS, Scenario, Schedule, TestBeds, Validity, replay_command, run_once,
        scenario,
    },
    testbed::Environment,
};
use tokio::time::timeout;

/// Runs the fault scenarios repeatedly and checks all invariants after each run.
///
/// The scenario that lacks the most valid runs goes next. A run starts only if it is expected to
/// finish in time; a run that overruns is aborted within a minute.
///
/// Exit code 0: every scenario has enough valid runs, no invariant was violated and all targets
/// were met. 1: an invariant was violated, a target was missed, or the harness failed. 3: nothing
/// failed, but a scenario has too few valid runs, as after a single run.
#[derive(Debug, Parser)]
#[command(name = "torture")]
struct Cli {
    /// Total running time, in minutes.
    #[arg(long, default_value_t = 60.0)]
    minutes: f64,
    /// Seed of each scenario's first run, incremented for each further run.
    #[arg(long)]
    seed: Option<u64>,
    /// Run only this scenario; may be repeated.
    #[arg(long)]
    scenario: Vec<u8>,
    /// Use this environment instead of rotating through the scenario's environments. A failed run
    /// prints the name.
    #[arg(long, value_parser = environment)]
    environment: Option<Environment>,
    /// Use long fault durations: scenario 8 pauses a node for a minute.
    #[arg(long)]
    unhurried: bool,
    /// Maximum number of runs.
    #[arg(long)]
    runs: Option<u64>,
}

fn environment(name: &str) -> Result<Environment, String> {
    let mut all = SCENARIOS.iter().flat_map(|scenario| scenario.environments.iter().copied());
    all.find(|environment| format!("{environment:?}") == name)
        .ok_or_else(|| format!("no scenario has the environment {name:?}"))
}

fn main() -> ExitCode {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build();
    let ran =
        runtime.map_err(anyhow::Error::from).and_then(|runtime| runtime.block_on(torture(Cli::parse())));
    ran.unwrap_or_else(|error| {
        eprintln!("torture: {error:#}");
        ExitCode::FAILURE
    })
}

async fn torture(cli: Cli) -> anyhow::Result<ExitCode> {
    let scenarios: Vec<&Scenario> = match cli.scenario.as_slice() {
        [] => SCENARIOS.iter().collect(),
        chosen => chosen.iter().map(|number| scenario(*number)).collect::<Result<_, _>>()?,
    };
    let first = cli.seed.unwrap_or_else(|| rand::random::<u32>().into());
    // Build before the time limit starts.
    binaries().await?;
    let needs_faults = scenarios
        .iter()
        .any(|scenario| scenario.environments.iter().any(|environment| environment.has_faults()));
    if needs_faults {
        binaries_with_faults().await?;
    }
    let begun = Instant::now();
    let end =
        begun + Duration::try_from_secs_f64(cli.minutes * 60.0).context("invalid value for --minutes")?;
    let (mut run_stats, mut testbeds, mut schedule) =
        (RunStats::default(), TestBeds::default(), Schedule::new(&scenarios));
    for _ in 0..cli.runs.unwrap_or(u64::MAX) {
        let left = end.saturating_duration_since(Instant::now());
        let Some(mut next_run) = schedule.next(&run_stats, left).filter(|_| !left.is_zero()) else { break };
        next_run.environment = cli.environment.unwrap_or(next_run.environment);
        let seed = first + u64::from(run_stats.scenario_stats(next_run.scenario.number).runs);
        let at = Instant::now();
        testbeds.is_unhurried = next_run.is_unhurried || cli.unhurried;
        let line = match timeout(
            left + OVERTIME,
            run_once(next_run.scenario, next_run.environment, seed, &mut testbeds),
        )
        .await
        {
            Ok(run_result) => record_run(next_run, seed, run_result, &mut run_stats),
            Err(_) => {
                eprintln!(
                    "aborted at the time limit; to reproduce, run: {}",
                    replay_command(next_run.scenario, next_run.environment, seed, testbeds.is_unhurried)
                );
                record_aborted_run(
                    next_run,
                    seed,
                    at.elapsed(),
                    schedule.typical(next_run.scenario),
                    &mut run_stats,
                )
            }
        };
        schedule.took(next_run.scenario, at.elapsed());
        let (scenario, scenario_stats) =
            (next_run.scenario, run_stats.scenario_stats(next_run.scenario.number));
        eprintln!(
            "[{:5.0} s, {:.0} min of work left] scenario {:2} seed {seed} ({}/{} valid, {:.1} s): {line}",
            (at - begun).as_secs_f64(),
            schedule.to_do(&run_stats).as_secs_f64() / 60.0,
            scenario.number,
            scenario_stats.valid,
            scenario.valid_runs_wanted,
            at.elapsed().as_secs_f64()
        );
    }
    // Print the results even if the teardown fails.
    let ended = testbeds.finish().await;
    println!("{}\n{}", table(&run_stats, &scenarios), verdict(&run_stats, &scenarios));
    ended?;
    Ok(match run_stats.result(&scenarios) {
        TortureResult::Passed => ExitCode::SUCCESS,
        TortureResult::Incomplete => ExitCode::from(EXIT_INCOMPLETE),
        TortureResult::Failed => ExitCode::FAILURE,
    })
}

/// Exit code for too few valid runs. Code 2 is reserved for usage errors.
const EXIT_INCOMPLETE: u8 = 3;

/// Grace period for a run that passes the deadline. It leaves time to stop the nodes and print the
/// report within a minute.
const OVERTIME: Duration = Duration::from_secs(40);

/// A run counts as hung if it exceeds the typical duration of its scenario by this factor.
const HANG_FACTOR: u32 = 4;

/// Records a run in `run_stats` and returns a summary for the progress output.
fn record_run(
    NextRun { scenario, .. }: NextRun<'_>,
    seed: u64,
    run_result: anyhow::Result<Option<RunReport>>,
    run_stats: &mut RunStats,
) -> String {
    match run_result {
        Ok(Some(outcome)) => {
            run_stats.add(scenario, seed, &outcome);
            let validity = match &outcome.validity {
                Validity::Valid => "valid".to_owned(),
                Validity::Inconclusive(why) => format!("inconclusive: {why}"),
            };
            let broken =
                outcome.violations.iter().map(|broken| format!("\n    {broken}")).collect::<String>();
            format!("{validity}{broken}")
        }
        Ok(None) => {
            run_stats.not_run(scenario, "its environment is unavailable on this machine");
            "NOT RUN".to_owned()
        }
        Err(error) => {
            run_stats.broke(scenario, seed, &format!("{error:#}"));
            format!("harness error: {error:#}")
        }
    }
}

/// Records a run that was aborted at the deadline. It is inconclusive, and also a violation if it
/// took more than `HANG_FACTOR` times the `typical` duration.
fn record_aborted_run(
    next_run: NextRun<'_>,
    seed: u64,
    took: Duration,
    typical: Duration,
    run_stats: &mut RunStats,
) -> String {
    let is_hung = took > HANG_FACTOR * typical;
    let what = format!("the run was aborted after {took:.0?}, but typically takes {typical:.0?}");
    let violations = is_hung.then(|| Violation::of("the_scenario_ends", what));
    let validity = Validity::Inconclusive("aborted at the time limit".to_owned());
    record_run(
        next_run,
        seed,
        Ok(Some(RunReport::new(validity, violations.into_iter().collect()))),
        run_stats,
    )
}
