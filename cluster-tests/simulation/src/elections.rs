//! Measures how long a cluster takes to establish a new leader after a single fault.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rollcall_registry::{MembershipChange, model::ids::NodeId};

use crate::{
    cluster::Cluster,
    faults::Fault,
    limits::{HEALING_TIMEOUT, MACHINES, MAX_MACHINES},
    network::{Cut, LinkState},
    node::name_of,
    run::bootstrap,
    scenario::Scenario,
    trace::Trace,
};

/// Returns the time to elect a new leader when the old one reaches only a minority. Of five voters,
/// three reach each other, one of those also reaches the leader, and the fifth is isolated.
///
/// # Errors
/// Fails if the three connected voters do not elect one of themselves.
pub fn reelection_beside_a_minority_leader(seed: u64) -> Result<Duration> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MAX_MACHINES, Trace::new(None))?;
    bootstrap(&mut cluster)?;
    let leader = leader_of(&cluster)?;
    let others: Vec<usize> = (0..MAX_MACHINES).filter(|machine| *machine != leader).collect();
    let quorum = &others[..3];
    let sees = |one: usize, other: usize| {
        let is_bridge = one == quorum[0] && other == leader;
        is_bridge || quorum.contains(&one) && quorum.contains(&other)
    };
    for one in 0..MAX_MACHINES {
        for other in 0..MAX_MACHINES {
            if !sees(one, other) && !sees(other, one) {
                cluster.apply(Fault::Link(one, other, LinkState { cut: Cut::All, ..LinkState::default() }));
            }
        }
    }
    elected(&mut cluster, quorum, |new| quorum.contains(&new))
}

/// Returns the time to transfer leadership when the transfer requests are dropped for 50 ms.
///
/// # Errors
/// Fails if the successor does not become the leader.
pub fn lost_leadership_transfer(seed: u64) -> Result<Duration> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MACHINES, Trace::new(None))?;
    bootstrap(&mut cluster)?;
    let leader = leader_of(&cluster)?;
    let successor = (leader + 1) % MACHINES;
    let cut = |cluster: &mut Cluster, cut| {
        for other in (0..MACHINES).filter(|other| *other != leader) {
            cluster.apply(Fault::Link(leader, other, LinkState { cut, ..LinkState::default() }));
        }
    };
    cut(&mut cluster, Cut::HandOvers);
    let (lost, change) =
        (cluster.coverage().cut_messages, MembershipChange::TransferLeadership(Some(name_of(successor))));
    let asked = cluster.machines[leader].spawn(|node| async move {
        // The result is not needed, because the nodes' status shows the new leader.
        let _ = node.registry.change_membership(&change).await;
    });
    asked.context("the leader is not running")?;
    let until = cluster.now + HEALING_TIMEOUT;
    while cluster.coverage().cut_messages == lost {
        cluster.step();
        ensure!(cluster.now < until, "the leader did not start the leadership transfer");
    }
    let lost_at = cluster.now;
    while cluster.now < lost_at + Duration::from_millis(50) {
        cluster.step();
    }
    cut(&mut cluster, Cut::Nothing);
    Ok(elected(&mut cluster, &[successor], |new| new == successor)? + (Duration::from_millis(50)))
}

pub(crate) fn leader_of(cluster: &Cluster) -> Result<usize> {
    let leads =
        |machine: &usize| cluster.status(*machine).is_some_and(|status| status.leader == Some(status.node));
    (0..cluster.machines.len()).find(leads).context("the cluster has no leader")
}

/// Returns the time until all `machines` report the same leader, and that leader satisfies
/// `is_right`.
fn elected(cluster: &mut Cluster, machines: &[usize], is_right: impl Fn(usize) -> bool) -> Result<Duration> {
    let began = cluster.now;
    let nodes: Vec<Option<NodeId>> = (0..cluster.machines.len())
        .map(|machine| cluster.status(machine).map(|status| status.node))
        .collect();
    loop {
        cluster.step();
        let leader = |machine: &usize| cluster.status(*machine).and_then(|status| status.leader);
        let known: Vec<_> = machines.iter().map(leader).collect();
        let new = nodes.iter().position(|node| node.is_some() && *node == known[0]);
        if known.iter().all(|leader| *leader == known[0]) && new.is_some_and(&is_right) {
            return Ok(cluster.now - began);
        }
        ensure!(
            cluster.now < began + HEALING_TIMEOUT,
            "expected leader not agreed on after {HEALING_TIMEOUT:?}; nodes report {known:?}, \
                 violations: {:?}",
            cluster.violations()
        );
    }
}
