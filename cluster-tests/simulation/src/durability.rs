//! Checks that a node acknowledges only what its disk has stored.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{
    cluster::Cluster,
    convergence,
    elections::leader_of,
    faults::Fault,
    limits::MACHINES,
    network::{CrashKind, Cut, LinkState},
    run::bootstrap,
    scenario::Scenario,
    trace::Trace,
};

/// Crashes a follower whose disk hangs, after the leader has sent it a snapshot of entries that it has
/// applied but not stored.
///
/// # Errors
/// Fails if the follower does not rejoin the cluster.
pub fn crash_after_redundant_snapshot(seed: u64) -> Result<()> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MACHINES, Trace::new(Some(Vec::new())))?;
    bootstrap(&mut cluster)?;
    let leader = leader_of(&cluster)?;
    let follower = (leader + 1) % MACHINES;
    run_for(&mut cluster, Duration::from_secs(1));

    cluster.apply(Fault::Disk(follower, Duration::from_secs(3600)));
    cluster.clients.probe(leader, &cluster.machines);
    run_for(&mut cluster, Duration::from_millis(300));
    // The leader purges the entries only after it has given up their append stream.
    cluster.apply(Fault::Link(follower, leader, LinkState { cut: Cut::All, ..LinkState::default() }));
    cluster.apply(Fault::Compact(leader));
    run_for(&mut cluster, Duration::from_secs(3));
    cluster.apply(Fault::Link(follower, leader, LinkState::default()));
    run_for(&mut cluster, Duration::from_secs(1));
    let was_sent = cluster.trace.take().iter().any(|line| line.ends_with("/InstallSnapshot"));
    ensure!(was_sent, "the leader sent no snapshot");

    cluster.apply(Fault::Crash(follower, CrashKind::Process));
    cluster.heal();
    let violations = [convergence::check(&mut cluster), cluster.violations()].concat();
    ensure!(violations.is_empty(), "{violations:?}");
    Ok(())
}

fn run_for(cluster: &mut Cluster, duration: Duration) {
    let until = cluster.now + duration;
    while cluster.now < until {
        cluster.step();
    }
}
