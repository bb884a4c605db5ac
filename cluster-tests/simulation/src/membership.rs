//! Runs an operator's membership changes over long links.

use std::{sync::mpsc, time::Duration};

use anyhow::{Context, Result, ensure};
use rollcall_registry::MembershipChange;

use crate::{
    cluster::Cluster,
    elections::leader_of,
    faults::Fault,
    limits::{HEALING_TIMEOUT, LONG_LINK_LATENCY, MACHINES},
    network::{CrashKind, LinkState},
    node::name_of,
    run::bootstrap,
    scenario::Scenario,
    trace::Trace,
};

/// The maximum random delay of a message, in addition to the link's latency.
const JITTER: Duration = Duration::from_millis(60);

/// Makes each node the leader in turn, demotes it and promotes it again.
///
/// # Errors
/// Fails if any change fails.
pub fn changes_of_healthy_voters(seed: u64) -> Result<()> {
    let mut cluster = distant_voters(seed)?;
    for name in (0..MACHINES).map(name_of) {
        request(&mut cluster, 0, MembershipChange::TransferLeadership(Some(name.clone())))?;
        request(&mut cluster, 0, MembershipChange::Demote(name.clone()))?;
        request(&mut cluster, 0, MembershipChange::Promote(name))?;
    }
    ensure!(cluster.violations().is_empty(), "{:?}", cluster.violations());
    Ok(())
}

/// Demotes one follower immediately after the other has crashed.
///
/// # Errors
/// Returns the leader's refusal.
pub fn demotion_beside_a_crashed_voter(seed: u64) -> Result<()> {
    let mut cluster = distant_voters(seed)?;
    let leader = leader_of(&cluster)?;
    cluster.apply(Fault::Crash((leader + 1) % MACHINES, CrashKind::Process));
    request(&mut cluster, leader, MembershipChange::Demote(name_of((leader + 2) % MACHINES)))
}

/// Promotes a learner immediately after it has crashed.
///
/// # Errors
/// Returns the leader's refusal.
pub fn promotion_of_a_crashed_learner(seed: u64) -> Result<()> {
    let mut cluster = distant_voters(seed)?;
    let leader = leader_of(&cluster)?;
    let learner = (leader + 1) % MACHINES;
    request(&mut cluster, leader, MembershipChange::Demote(name_of(learner)))?;
    cluster.apply(Fault::Crash(learner, CrashKind::Process));
    request(&mut cluster, leader, MembershipChange::Promote(name_of(learner)))
}

fn distant_voters(seed: u64) -> Result<Cluster> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MACHINES, Trace::new(None))?;
    let link = LinkState { latency: LONG_LINK_LATENCY, delay: JITTER, ..LinkState::default() };
    for from in 0..MACHINES {
        for to in (0..MACHINES).filter(|to| *to != from) {
            cluster.apply(Fault::Link(from, to, link));
        }
    }
    bootstrap(&mut cluster)?;
    Ok(cluster)
}

/// Requests `change` through `machine`, and runs the cluster until the result arrives.
fn request(cluster: &mut Cluster, machine: usize, change: MembershipChange) -> Result<()> {
    let description = format!("{change:?}");
    let (sender, results) = mpsc::sync_channel(1);
    let task = cluster.machines[machine].spawn(|node| async move {
        // The receiver is gone only after the timeout below.
        let _ = sender.send(node.registry.change_membership(&change).await);
    });
    task.context("the node is not running")?;
    let deadline = cluster.now + HEALING_TIMEOUT;
    loop {
        cluster.step();
        if let Ok(result) = results.try_recv() {
            return result.map(drop).context(description);
        }
        ensure!(cluster.now < deadline, "{description} did not finish");
    }
}
