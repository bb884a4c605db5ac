//! Scenario 27: the members change under load, by one step of an operator's in each run. Other nodes are not
//! disturbed: their callers reach their devices throughout.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use anyhow::ensure;
use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{
    RunReport, Scenario, Validity,
    scenario_01_follower_killed::{ended_after, failures},
};
use crate::{
    HEAL_TIMEOUT, Node, SPREAD_TIMEOUT,
    cluster::runbook::{run_cli, votes},
    testbed::{Environment, LoadPlan, TestBed, connect},
    wait_until,
};

/// Calls that a step must have met: the shortest takes a good half second.
const MET: usize = 20;
/// How long a node is left without its vote.
const WITHOUT_VOTE: Duration = Duration::from_secs(1);
/// How long a drain is watched while it must not begin.
const WAITING: Duration = Duration::from_secs(1);

/// This scenario's entry in the failure matrix.
pub(super) const SCENARIO: Scenario = Scenario {
    number: 27,
    event: "the members change under load",
    environments: &[Environment::Faults],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// What the operator does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Join,
    Demote,
    Replace,
    ReplaceLeader,
    HandOver,
    DrainWhileOneIsCutOff,
}

const STEPS: [Step; 6] = [
    Step::Join,
    Step::Demote,
    Step::Replace,
    Step::ReplaceLeader,
    Step::HandOver,
    Step::DrainWhileOneIsCutOff,
];

impl Step {
    fn name(self) -> &'static str {
        match self {
            Self::Join => "a fourth node joined and removed",
            Self::Demote => "a vote taken and given back",
            Self::Replace => "a follower replaced",
            Self::ReplaceLeader => "the leader replaced",
            Self::HandOver => "leadership handed round",
            Self::DrainWhileOneIsCutOff => "the leader drained after a partition",
        }
    }
}

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let step = testbed.in_turn(STEPS);
    let (leader, follower) = (testbed.cluster.leader(HEAL_TIMEOUT).await?, testbed.follower().await?);
    let concerned = match step {
        Step::Join | Step::HandOver => Vec::new(),
        Step::Demote | Step::Replace => vec![follower.clone()],
        Step::ReplaceLeader => vec![leader.clone()],
        Step::DrainWhileOneIsCutOff => vec![leader.clone(), follower.clone()],
    };
    let is_concerned = |node: &Arc<Node>| concerned.iter().any(|other| other.name == node.name);
    let others: Vec<_> = testbed.cluster.running().into_iter().filter(|node| !is_concerned(node)).collect();
    let elsewhere: Vec<_> = others.iter().flat_map(|node| testbed.devices_on(&node.name)).collect();
    let all = testbed.device_ids();
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;

    let (from, since) = (testbed.journal.now(), Instant::now());
    let by = &others[0];
    match step {
        Step::Join => join_and_leave(testbed, by).await?,
        Step::Demote => {
            run_cli(by, &["nodes", "demote", &follower.name]).await?;
            tokio::time::sleep(WITHOUT_VOTE).await;
            run_cli(by, &["nodes", "promote", &follower.name]).await?;
            votes(&follower, by).await?;
        }
        Step::Replace => replace_running(&follower, by).await?,
        Step::ReplaceLeader => replace_running(&leader, by).await?,
        Step::HandOver => {
            let next = others.iter().filter(|node| node.name != leader.name);
            for node in next.chain([&leader]) {
                run_cli(by, &["cluster", "transfer-leadership", "--to", &node.name]).await?;
            }
        }
        Step::DrainWhileOneIsCutOff => drain_while_cut_off(testbed, &leader, &follower, by).await?,
    }
    let (until, took) = (testbed.journal.now(), since.elapsed());

    let mut violations = testbed.check(load).await;
    if matches!(step, Step::Demote | Step::Replace | Step::ReplaceLeader) {
        violations.extend(testbed.check_voters(by).await?);
    }
    let calls = testbed.journal.calls();
    let mut met = ended_after(&calls, from);
    met.retain(|call| elsewhere.contains(&call.device_id));
    violations.extend(failures(&met));
    let meanwhile = met.iter().filter(|call| call.sent_at < until).count();
    let validity = Validity::when(meanwhile >= MET, || format!("{}: {meanwhile} calls met it", step.name()));
    Ok(RunReport::new(validity, violations).measured(step.name(), [took]))
}

/// A fourth node joins, takes a device, and is removed for good.
async fn join_and_leave(testbed: &mut TestBed, by: &Node) -> anyhow::Result<()> {
    let new = testbed.cluster.add_node()?;
    new.wipe()?;
    new.start()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    connect(&new, Instant::now(), &format!("joined-{:?}", testbed.journal.now())).await?;
    remove(&new, by).await?;
    // The next run starts with three, and may add another of this name.
    testbed.cluster.nodes.pop();
    Ok(())
}

/// Removes a node that runs, and starts it again: it puts its old folder aside, and votes under another id.
async fn replace_running(node: &Arc<Node>, by: &Node) -> anyhow::Result<()> {
    remove(node, by).await?;
    node.start()?;
    votes(node, by).await
}

async fn remove(node: &Node, by: &Node) -> anyhow::Result<()> {
    run_cli(by, &["nodes", "remove", &node.name]).await?;
    let status = node.ended(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "{} was removed and ended with {status}", node.name);
    Ok(())
}

/// A node is to be drained while another one is cut off: that waits until they would be a quorum without it.
async fn drain_while_cut_off(
    testbed: &TestBed,
    drained: &Node,
    cut_off: &Node,
    by: &Node,
) -> anyhow::Result<()> {
    cut_off.switch(&[Failpoint::RaftCut, Failpoint::LinksCut]).await?;
    wait_until("it knows that it is cut off", HEAL_TIMEOUT, async || {
        let (status, body) = cut_off.get("/readyz").await?;
        ensure!(status != 200, "{body}");
        Ok(())
    })
    .await?;
    let name = format!("drain-{:?}", testbed.journal.now());
    let mut drain = by.start_cli(&name, &["drain", &drained.name], testbed.cluster.scratch()).await?;
    wait_until("the drain waits", SPREAD_TIMEOUT, async || {
        ensure!(drain.output().contains(&format!("is waiting: {}", cut_off.name)), "{}", drain.output());
        Ok(())
    })
    .await?;
    tokio::time::sleep(WAITING).await;
    ensure!(drained.is_running() && drain.ended()?.is_none(), "it did not wait: {}", drain.output());
    cut_off.switch(&[]).await?;
    let status = drain.wait(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "the drain ended with {status}: {}", drain.output());
    let status = drained.ended(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "{} drained and ended with {status}", drained.name);
    drained.start()
}
