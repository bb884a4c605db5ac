//! Runs one scenario: bootstraps the cluster, injects faults, waits for recovery and checks the
//! invariants.

use anyhow::{Result, ensure};

use crate::{
    checks,
    cluster::Cluster,
    convergence, faults,
    limits::{BOOTSTRAP_TIMEOUT, FAULTS_LAST, MACHINES},
    outcome::Outcome,
    partial,
    scenario::{FaultMode, Scenario, TraceMode},
    trace::Trace,
};

/// Runs `scenario`. The same scenario always produces the same outcome.
///
/// # Errors
/// Fails if the cluster cannot be set up or does not bootstrap. Later failures are reported as
/// violations in the outcome.
pub fn run(scenario: &Scenario) -> Result<Outcome> {
    let trace = Trace::new((scenario.trace == TraceMode::Lines).then(Vec::new));
    let mut cluster = Cluster::new(scenario, MACHINES, trace.clone())?;
    bootstrap(&mut cluster)?;
    let (not_routed_around, recovery) = match scenario.faults {
        FaultMode::Random => {
            run_faults(&mut cluster, scenario.seed);
            (Vec::new(), None)
        }
        FaultMode::Partial => {
            let (violations, recovery) = partial::run(&mut cluster, scenario.seed)?;
            (violations, Some(recovery))
        }
    };
    trace.record(cluster.now, format_args!("all faults have ended"));
    cluster.heal();
    let problem = convergence::check(&mut cluster);
    let violations = [not_routed_around, problem, checks::check(&cluster, scenario)].concat();
    let coverage = checks::coverage(&cluster);
    let (trace_hash, trace_lines) = trace.hash();
    Ok(Outcome { violations, coverage, recovery, trace_hash, trace_lines, trace: trace.take() })
}

/// Starts all machines, and waits until each node has its lease.
pub(crate) fn bootstrap(cluster: &mut Cluster) -> Result<()> {
    let machines = cluster.machines.len();
    for machine in 0..machines {
        cluster.start(machine);
    }
    while !(0..machines).all(|machine| cluster.status(machine).is_some_and(|status| status.lease_held)) {
        cluster.step();
        ensure!(
            cluster.now < BOOTSTRAP_TIMEOUT,
            "the cluster has not bootstrapped after {BOOTSTRAP_TIMEOUT:?}: {:?}",
            cluster.violations()
        );
    }
    Ok(())
}

fn run_faults(cluster: &mut Cluster, seed: u64) {
    cluster.faults_since = cluster.now;
    let mut plan = faults::plan(seed).into_iter().peekable();
    while cluster.now < cluster.faults_since + FAULTS_LAST {
        while let Some((_, fault)) = plan.next_if(|(at, _)| cluster.faults_since + *at <= cluster.now) {
            cluster.apply(fault);
        }
        cluster.step();
        cluster.clients.step(cluster.now, &cluster.machines);
        cluster.callers.step(cluster.now, &cluster.machines);
    }
}
