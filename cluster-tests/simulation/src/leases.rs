//! Checks that leases survive a slow path to the leader.

use std::time::Duration;

use anyhow::{Result, ensure};

use crate::{
    cluster::Cluster, elections::leader_of, faults::Fault, limits::MACHINES, network::LinkState,
    run::bootstrap, scenario::Scenario, trace::Trace,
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
