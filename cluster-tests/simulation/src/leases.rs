//! Checks that leases survive a slow path to the leader, and outlast the moves of a lossy node's devices.

use std::time::Duration;

use anyhow::{Result, ensure};
use rollcall_registry::limits::{LEASE_HEARTBEAT, LEASE_KEPT_FOR_MOVES, LEASE_TTL};

use crate::{
    cluster::Cluster,
    convergence,
    elections::leader_of,
    faults::{DeviceFault, Fault},
    limits::{CALLABLE_WITHIN, MACHINES},
    network::LinkState,
    partial::set_links,
    run::bootstrap,
    scenario::Scenario,
    trace::Trace,
};

/// Gives the path between a follower and the leader a round trip of `round_trip` for ten seconds.
///
/// # Errors
/// Fails if the follower is ever without its lease.
pub fn follower_on_a_slow_path(seed: u64, round_trip: Duration) -> Result<()> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MACHINES, Trace::new(None))?;
    bootstrap(&mut cluster)?;
    let leader = leader_of(&cluster)?;
    let follower = (leader + 1) % MACHINES;
    let slow = LinkState { latency: round_trip / 2, ..LinkState::default() };
    cluster.apply(Fault::Link(follower, leader, slow));
    cluster.apply(Fault::Link(leader, follower, slow));
    let start = cluster.now;
    while cluster.now < start + Duration::from_secs(10) {
        cluster.step();
        let is_held = cluster.status(follower).is_some_and(|status| status.lease_held);
        ensure!(is_held, "the lease ended after {:?}", cluster.now - start);
    }
    Ok(())
}

/// Makes a follower lose packets while it has a device that does not move.
///
/// # Errors
/// Fails if the follower's lease ends before its devices had the time to move, or does not end afterwards.
pub fn lossy_follower(seed: u64) -> Result<()> {
    let mut cluster = Cluster::new(&Scenario::of(seed), MACHINES, Trace::new(None))?;
    bootstrap(&mut cluster)?;
    let follower = (leader_of(&cluster)? + 1) % MACHINES;
    cluster.apply(Fault::Device(0, DeviceFault::MoveTo(follower)));
    let problems = convergence::check(&mut cluster);
    ensure!(problems.is_empty(), "the cluster is not healthy before the fault: {problems:?}");

    set_links(&mut cluster, follower, LinkState { loss: 0.05, ..LinkState::default() });
    let start = cluster.now;
    while cluster.status(follower).is_some_and(|status| status.impairment.is_none()) {
        cluster.step();
        ensure!(cluster.now < start + CALLABLE_WITHIN, "the follower has not noticed the loss");
    }
    let noticed = cluster.now;
    while cluster.status(follower).is_some_and(|status| status.lease_held) {
        cluster.step();
        let limit = LEASE_HEARTBEAT + LEASE_KEPT_FOR_MOVES + LEASE_TTL;
        ensure!(cluster.now < noticed + limit, "the follower still has its lease");
    }
    let kept = cluster.now - noticed;
    ensure!(kept > LEASE_KEPT_FOR_MOVES, "the lease ended after {kept:?}");
    Ok(())
}
