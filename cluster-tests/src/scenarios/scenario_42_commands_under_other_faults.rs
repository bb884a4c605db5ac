//! Scenario 42: another scenario runs while devices receive commands and rollouts, and are killed. The
//! invariants of both must hold. Consecutive seeds cycle through the scenarios of an environment.

use futures::FutureExt;

use super::{RunReport, Scenario, scenario, scenario_41_commands_under_kills::with_command_counts};
use crate::testbed::{Environment, TestBed};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 42,
    event: "the fault of another scenario during commands and rollouts",
    environments: &[Environment::Loopback, Environment::OwnNetwork, Environment::Faults],
    valid_runs_wanted: 35,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    // The lengths are prime, so that the seed also varies the choices within each scenario.
    let fault = scenario(match testbed.environment() {
        Environment::OwnNetwork => testbed.in_turn([5, 6, 20, 21, 28]),
        Environment::Faults => testbed.in_turn([5, 7, 14, 26, 27]),
        _ => testbed.in_turn([7, 8, 10, 11, 12, 13, 23]),
    })?;
    eprintln!("commands and rollouts during scenario {} ({})", fault.number, fault.event);
    testbed.start_commands().await?;
    let RunReport { validity, violations, .. } = (fault.run_once)(testbed).await?;
    Ok(with_command_counts(RunReport::new(validity, violations), &testbed.commands.journal))
}
