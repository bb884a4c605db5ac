//! Scenario 27: an operator changes the membership under load, with a different operation in each
//! run. Calls between the uninvolved nodes must succeed throughout.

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

/// The number of calls that must overlap the operation. The shortest operation takes just over half
/// a second.
const MIN_OVERLAPPING_CALLS: usize = 20;
/// How long a node stays demoted.
const WITHOUT_VOTE: Duration = Duration::from_secs(1);
/// How long a blocked drain is observed to verify that it does not begin.
const WAITING: Duration = Duration::from_secs(1);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 27,
    event: "the members change under load",
    environments: &[Environment::Faults],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// A membership operation.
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
                run_cli(by, &["cluster", "transfer-leadership", "--node", &node.name]).await?;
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
    let mut affected = ended_after(&calls, from);
    affected.retain(|call| elsewhere.contains(&call.device_id));
    violations.extend(failures(&affected));
    let meanwhile = affected.iter().filter(|call| call.sent_at < until).count();
    let validity = Validity::when(meanwhile >= MIN_OVERLAPPING_CALLS, || {
        format!("{}: only {meanwhile} calls overlapped the operation", step.name())
    });
    Ok(RunReport::new(validity, violations).measured(step.name(), [took]))
}

/// Adds a fourth node, attaches a device to it and removes the node again.
async fn join_and_leave(testbed: &mut TestBed, by: &Node) -> anyhow::Result<()> {
    let new = testbed.cluster.add_node()?;
    new.wipe()?;
    new.start()?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    connect(&new, Instant::now(), &format!("joined-{:?}", testbed.journal.now())).await?;
    remove(&new, by).await?;
    // The next run starts with three nodes and may reuse this name.
    testbed.cluster.nodes.pop();
    Ok(())
}

/// Removes a running node and restarts it. The node sets its old data aside and becomes a voter
/// under a new id.
async fn replace_running(node: &Arc<Node>, by: &Node) -> anyhow::Result<()> {
    remove(node, by).await?;
    run_cli(by, &["nodes", "admit", &node.name]).await?;
    node.start()?;
    votes(node, by).await
}

async fn remove(node: &Node, by: &Node) -> anyhow::Result<()> {
    run_cli(by, &["nodes", "remove", &node.name]).await?;
    let status = node.ended(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "removed node {} exited with {status}", node.name);
    Ok(())
}

/// Requests a drain while another node is cut off. The drain must wait until the remaining nodes
/// form a quorum.
async fn drain_while_cut_off(
    testbed: &TestBed,
    drained: &Node,
    cut_off: &Node,
    by: &Node,
) -> anyhow::Result<()> {
    cut_off.switch(&[Failpoint::RaftCut, Failpoint::LinksCut]).await?;
    wait_until("the partitioned node reports that it is not ready", HEAL_TIMEOUT, async || {
        let (status, body) = cut_off.get("/readyz").await?;
        ensure!(status != 200, "{body}");
        Ok(())
    })
    .await?;
    let name = format!("drain-{:?}", testbed.journal.now());
    let mut drain = by.start_cli(&name, &["drain", &drained.name], testbed.cluster.scratch()).await?;
    wait_until("the drain is waiting for the partitioned node", SPREAD_TIMEOUT, async || {
        ensure!(drain.output().contains(&format!("is waiting: {}", cut_off.name)), "{}", drain.output());
        Ok(())
    })
    .await?;
    tokio::time::sleep(WAITING).await;
    ensure!(
        drained.is_running() && drain.ended()?.is_none(),
        "drain should wait for a quorum: {}",
        drain.output()
    );
    cut_off.switch(&[]).await?;
    let status = drain.wait(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "drain command exited with {status}: {}", drain.output());
    let status = drained.ended(HEAL_TIMEOUT).await?;
    ensure!(status.success(), "drained node {} exited with {status}", drained.name);
    drained.start()
}
