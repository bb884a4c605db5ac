//! Runs a range of seeds, or replays one: `simulate --from 0 --seeds 500`, `simulate --replay 17`.

use std::{
    process::ExitCode,
    sync::atomic::{AtomicU64, Ordering},
    thread,
    time::Instant,
};

use anyhow::{Result, anyhow};
use clap::Parser;
use parking_lot::Mutex;
use rollcall_simulation::{Coverage, FaultMode, Mutation, Outcome, PartialFailure, Scenario, TraceMode, run};

/// Simulate a three-node cluster under faults for a range of seeds.
#[derive(Debug, Parser)]
#[command(name = "simulate")]
struct Arguments {
    /// The first seed.
    #[arg(long, default_value_t = 0)]
    from: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// The number of parallel runs. Default: the number of cores.
    #[arg(long)]
    jobs: Option<usize>,
    /// Run each seed twice and print the first difference between the traces.
    #[arg(long)]
    twice: bool,
    /// Print the trace of this seed instead of running a range.
    #[arg(long)]
    replay: Option<u64>,
    /// The kind of faults to inject.
    #[arg(long, value_enum, default_value = "random")]
    faults: FaultMode,
    /// Enable a mutation: a deliberate bug that the simulation must detect.
    #[arg(long, value_enum, default_value = "nothing")]
    mutation: Mutation,
}

fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    let scenario =
        |seed, trace| Scenario { seed, faults: arguments.faults, mutation: arguments.mutation, trace };
    if let Some(seed) = arguments.replay {
        let outcome = run(&scenario(seed, TraceMode::Lines))?;
        outcome.trace.iter().for_each(|line| println!("{line}"));
        return Ok(code(report(seed, &outcome)));
    }
    let (begun, next) = (Instant::now(), AtomicU64::new(arguments.from));
    let until = arguments.from + arguments.seeds;
    let sum = Mutex::new((Coverage::default(), 0_u64));
    let work = || -> Result<()> {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= until {
                return Ok(());
            }
            let mode = if arguments.twice { TraceMode::Lines } else { TraceMode::Hash };
            let outcome = run(&scenario(seed, mode))?;
            let divergence =
                if arguments.twice { outcome.divergence(&run(&scenario(seed, mode))?) } else { None };
            let mut sum = sum.lock();
            sum.0 = sum.0.and(outcome.coverage);
            let passed = report(seed, &outcome) && divergence.is_none();
            sum.1 += u64::from(!passed);
            divergence.into_iter().for_each(|divergence| println!("  NOT REPRODUCED {divergence}"));
        }
    };
    let jobs = arguments.jobs.or_else(|| thread::available_parallelism().ok().map(Into::into)).unwrap_or(1);
    // Each run is confined to its thread, so seeds can run in parallel.
    thread::scope(|scope| {
        let workers: Vec<_> = (0..jobs.max(1)).map(|_| scope.spawn(work)).collect();
        workers.into_iter().try_for_each(|worker| worker.join().map_err(|_| anyhow!("a run panicked"))?)
    })?;
    let (covered, failed) = sum.into_inner();
    let took = begun.elapsed().as_secs_f64();
    println!("{covered}");
    println!(
        "{} seeds in {took:.1} s ({:.0} per minute), {failed} with violations",
        arguments.seeds,
        arguments.seeds as f64 * 60.0 / took
    );
    Ok(code(failed == 0))
}

fn code(passed: bool) -> ExitCode {
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the outcome of a seed. Returns `true` if there were no violations.
fn report(seed: u64, outcome: &Outcome) -> bool {
    println!("seed {seed}: trace hash {:016x}, {} lines", outcome.trace_hash, outcome.trace_lines);
    if let Some(recovery) = outcome.recovery {
        println!("  {:?}: last failed call after {recovery:.1?}", PartialFailure::of(seed));
    }
    for violation in &outcome.violations {
        println!("  VIOLATED {violation}");
    }
    outcome.violations.is_empty()
}
