//! Scenario 41: devices are killed all the time while they run commands and rollouts. The leader is
//! killed during a bad update, and later all nodes are. The invariants of commands and rollouts must
//! hold.

use std::collections::HashMap;

use futures::FutureExt;
use rollcall_proto::api::{Command, CommandState, Outcome, command};

use super::{RunReport, Scenario, Validity};
use crate::{
    HEAL_TIMEOUT,
    history::{Journal, Update},
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 41,
    event: "devices, the leader and all nodes killed during commands and rollouts",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let nodes = testbed.cluster.running();
    let load =
        testbed.load(LoadPlan { callers: 1, ..LoadPlan::new(nodes.clone(), testbed.device_ids()) }).await?;
    testbed.start_commands().await?;
    let (cluster, commands) = (&testbed.cluster, &testbed.commands);

    let leader = cluster.leader(HEAL_TIMEOUT).await?;
    commands.updates_run(cluster).await?;
    let leader_killed_at = commands.journal.now();
    leader.kill9()?;
    // This waits until the node's lease has expired, so that the others take over its commands.
    cluster.settled(HEAL_TIMEOUT).await?;
    leader.start()?;
    cluster.settled(HEAL_TIMEOUT).await?;

    commands.updates_run(cluster).await?;
    let all_killed_at = commands.journal.now();
    nodes.iter().try_for_each(|node| node.kill9())?;
    nodes.iter().try_for_each(|node| node.start())?;

    let violations = testbed.check(load).await;
    let rollouts = commands.journal.rollouts();
    let was_interrupted = |update: Update| {
        [leader_killed_at, all_killed_at]
            .iter()
            .all(|at| rollouts.iter().any(|rollout| rollout.update == update && rollout.active.contains(at)))
    };
    let (good, bad) = (was_interrupted(Update::Good), was_interrupted(Update::Bad));
    let unknown = commands.journal.commands().iter().any(has_unknown_outcome);
    let validity = Validity::when(good && bad && unknown, || {
        format!(
            "both kills interrupted a good rollout: {good}, a bad one: {bad}; a result was lost: {unknown}"
        )
    });
    Ok(with_command_counts(RunReport::new(validity, violations), &commands.journal))
}

/// Adds the numbers of commands that a fault has affected.
pub(super) fn with_command_counts(report: RunReport, journal: &Journal) -> RunReport {
    let reports = journal.commands();
    let latest: HashMap<_, _> = reports.iter().map(|it| (&it.command_id, it)).collect();
    let count = |matches: fn(&Command) -> bool| latest.values().filter(|command| matches(command)).count();
    report
        .counted("commands succeeded", count(|it| it.state() == CommandState::Succeeded), latest.len())
        .counted("commands sent again", count(|it| it.attempts > 1), latest.len())
        .counted("commands expired", count(|it| it.state() == CommandState::Expired), latest.len())
        .counted("commands with an unknown outcome", count(has_unknown_outcome), latest.len())
}

fn has_unknown_outcome(command: &Command) -> bool {
    command.state() == CommandState::Failed
        && matches!(&command.result, Some(command::Result::Failure(it)) if it.outcome() == Outcome::Unknown)
}
