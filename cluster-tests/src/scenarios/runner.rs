//! Runs scenarios, reusing the test bed until the environment changes or a run fails.

use std::time::Duration;

use anyhow::Context;
use tokio::time::timeout;

use super::{RunReport, Sample, Scenario, Validity};
use crate::{
    invariants::Violation,
    testbed::{Environment, TestBed},
};

/// The timeout of one run, several times what a debug build needs on a busy machine. It prevents a
/// hung run from using up the time of all other scenarios.
const RUN_TIMEOUT: Duration = Duration::from_secs(300);

/// Holds at most one test bed, because a second would compete for CPU.
#[derive(Debug, Default)]
pub struct TestBeds {
    set: Option<(Environment, TestBed)>,
    /// The value of [`TestBed::is_unhurried`] for subsequent runs.
    pub is_unhurried: bool,
}

impl TestBeds {
    /// Takes or creates a test bed for `environment`. Returns `None` if the environment is
    /// unavailable.
    async fn on(&mut self, environment: Environment, seed: u64) -> anyhow::Result<Option<TestBed>> {
        match self.set.take() {
            Some((same, testbed)) if same == environment => return Ok(Some(testbed)),
            Some((_, other)) => other.finish().await.context("the previous test bed was unhealthy")?,
            None => {}
        }
        TestBed::set(environment, seed).await
    }

    /// Shuts down the current test bed.
    pub async fn finish(self) -> anyhow::Result<()> {
        match self.set {
            Some((_, testbed)) => testbed.finish().await,
            None => Ok(()),
        }
    }
}

/// Runs a scenario once. Returns `None` if `environment` is unavailable on this machine.
///
/// After a violation, an error or a sample above its target, the logs and data are kept and the
/// next run gets a new test bed.
pub async fn run_once(
    scenario: &Scenario,
    environment: Environment,
    seed: u64,
    testbeds: &mut TestBeds,
) -> anyhow::Result<Option<RunReport>> {
    let Some(mut testbed) =
        testbeds.on(environment, seed).await.context("the test bed could not be set up")?
    else {
        return Ok(None);
    };
    testbed.is_unhurried = testbeds.is_unhurried;
    testbed.begin(seed).await.with_context(|| failure_note(&testbed, scenario, seed))?;
    let outcome = match timeout(RUN_TIMEOUT, (scenario.run_once)(&mut testbed)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => incomplete_report(format!("{error:#}")),
        Err(_) => incomplete_report(format!("the run timed out after {RUN_TIMEOUT:?}")),
    };
    let slow = outcome.above(scenario.targets);
    if outcome.violations.is_empty() && slow.is_none() {
        testbeds.set = Some((environment, testbed));
    } else {
        keep_journal(&testbed)?;
        if let Some(Sample { name, took }) = slow {
            eprintln!("sample exceeds its target: {name} {took:.1?}");
        }
        eprintln!("{}", failure_note(&testbed, scenario, seed));
    }
    Ok(Some(outcome))
}

/// Builds the report of a run that did not complete.
fn incomplete_report(what: String) -> RunReport {
    let validity = Validity::Inconclusive("the run did not complete".into());
    RunReport::new(validity, vec![Violation::of("the_scenario_ends", what)])
}

/// Formats a message with the location of the logs and data, and the replay command.
fn failure_note(testbed: &TestBed, scenario: &Scenario, seed: u64) -> String {
    format!(
        "scenario {} with seed {seed}: logs, data, journal and metrics are kept in {}; to reproduce, run: {}",
        scenario.number,
        testbed.cluster.scratch().path().display(),
        replay_command(scenario, testbed.environment(), seed, testbed.is_unhurried)
    )
}

/// Returns the command line that repeats a run.
pub fn replay_command(
    scenario: &Scenario,
    environment: Environment,
    seed: u64,
    is_unhurried: bool,
) -> String {
    format!(
        "cargo run --release -p rollcall-cluster-tests --bin torture -- --scenario {} --environment {environment:?} --seed {seed} --runs 1{}",
        scenario.number,
        if is_unhurried { " --unhurried" } else { "" }
    )
}

fn keep_journal(testbed: &TestBed) -> anyhow::Result<()> {
    for (journal, name) in [
        (&testbed.journal, "journal.txt"),
        (&testbed.background.journal, "background.txt"),
        (&testbed.commands.journal, "commands.txt"),
    ] {
        let mut text = String::new();
        text.extend(journal.calls().iter().map(|call| format!("{call:?}\n")));
        text.extend(journal.executions().iter().map(|execution| format!("{execution:?}\n")));
        text.extend(journal.owners().iter().map(|owner| format!("{owner:?}\n")));
        text.extend(journal.replicas().iter().map(|observation| format!("{observation:?}\n")));
        text.extend(journal.absences().iter().map(|absence| format!("{absence:?}\n")));
        text.extend(journal.commands().iter().map(|command| format!("{command:?}\n")));
        text.extend(journal.rollouts().iter().map(|rollout| format!("{rollout:?}\n")));
        let file = testbed.cluster.scratch().path().join(name);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}
