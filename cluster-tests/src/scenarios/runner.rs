//! Runs a scenario on a test bed. The next run uses the same test bed, unless its environment is another one or something went wrong.

use std::time::Duration;

use anyhow::Context;
use tokio::time::timeout;

use super::{RunReport, Sample, Scenario, Validity};
use crate::{
    invariants::Violation,
    testbed::{Environment, TestBed},
};

/// The longest that a run may last: several times what a debug build needs on a busy machine. A run that hangs would
/// otherwise take the time of all other scenarios.
const LONGEST: Duration = Duration::from_secs(300);

/// The current test bed, if there is one. There is never a second one: it would take time from the first.
#[derive(Debug, Default)]
pub struct TestBeds {
    set: Option<(Environment, TestBed)>,
    /// What [`TestBed::is_unhurried`] says to the runs that follow.
    pub is_unhurried: bool,
}

impl TestBeds {
    /// The test bed for this environment, set up if necessary; nothing where the environment is not permitted.
    async fn on(&mut self, environment: Environment, seed: u64) -> anyhow::Result<Option<TestBed>> {
        match self.set.take() {
            Some((same, testbed)) if same == environment => return Ok(Some(testbed)),
            Some((_, other)) => other.finish().await.context("the former test bed was not healthy")?,
            None => {}
        }
        TestBed::set(environment, seed).await
    }

    /// Ends the current test bed.
    pub async fn finish(self) -> anyhow::Result<()> {
        match self.set {
            Some((_, testbed)) => testbed.finish().await,
            None => Ok(()),
        }
    }
}

/// Runs a scenario once in one of its environments. Returns nothing if this machine does not permit that.
///
/// After a violation, an error, or a time above its target, the logs and data of the run stay, and the next run gets a new test bed.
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
    testbed.begin(seed).await.with_context(|| kept(&testbed, scenario, seed))?;
    let outcome = match timeout(LONGEST, (scenario.run_once)(&mut testbed)).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(error)) => unended(format!("{error:#}")),
        Err(_) => unended(format!("it lasts longer than {LONGEST:?}")),
    };
    let slow = outcome.above(scenario.targets);
    if outcome.violations.is_empty() && slow.is_none() {
        testbeds.set = Some((environment, testbed));
    } else {
        keep_journal(&testbed)?;
        if let Some(Sample { name, took }) = slow {
            eprintln!("above its target: {name} {took:.1?}");
        }
        eprintln!("{}", kept(&testbed, scenario, seed));
    }
    Ok(Some(outcome))
}

/// The violation of a run that failed before its end.
fn unended(what: String) -> RunReport {
    let validity = Validity::Inconclusive("it did not come to its end".into());
    RunReport::new(validity, vec![Violation::of("the_scenario_ends", what)])
}

/// Says where logs and data are, and how to repeat the run.
fn kept(testbed: &TestBed, scenario: &Scenario, seed: u64) -> String {
    format!(
        "scenario {} with seed {seed}: logs, data, journal and metrics are kept in {}; again: {}",
        scenario.number,
        testbed.cluster.scratch().path().display(),
        replay_command(scenario, testbed.environment(), seed, testbed.is_unhurried)
    )
}

/// The command that repeats a run.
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
    for (journal, name) in
        [(&testbed.journal, "journal.txt"), (&testbed.background.journal, "background.txt")]
    {
        let mut text = String::new();
        text.extend(journal.calls().iter().map(|call| format!("{call:?}\n")));
        text.extend(journal.executions().iter().map(|execution| format!("{execution:?}\n")));
        text.extend(journal.owners().iter().map(|owner| format!("{owner:?}\n")));
        text.extend(journal.replicas().iter().map(|observation| format!("{observation:?}\n")));
        text.extend(journal.absences().iter().map(|absence| format!("{absence:?}\n")));
        let file = testbed.cluster.scratch().path().join(name);
        std::fs::write(&file, text).with_context(|| format!("cannot write {}", file.display()))?;
    }
    Ok(())
}
