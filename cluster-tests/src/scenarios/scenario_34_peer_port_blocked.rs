//! Scenario 34: a firewall blocks a node's peer port, while its own connections to its peers work.
//! If it is the leader, it must step down and stay down. Its devices must move, and the other nodes
//! must keep theirs.

use futures::FutureExt;

use super::{
    RunReport, Scenario, Validity,
    partial_failure::{
        CALLABLE_AGAIN, TARGETS, callable_again, elected_since, misdiagnosed, stays_ready, term,
    },
    scenario_01_follower_killed::moved,
};
use crate::{
    HEAL_TIMEOUT, Loss,
    testbed::{Environment, LoadPlan, TestBed},
};

pub(super) const SCENARIO: Scenario = Scenario {
    number: 34,
    event: "the peer port of the leader or a follower blocked",
    environments: &[Environment::OwnNetworkDefaults],
    valid_runs_wanted: 20,
    targets: TARGETS,
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let is_leader = testbed.in_turn([true, true, false]);
    let failed =
        if is_leader { testbed.cluster.leader(HEAL_TIMEOUT).await? } else { testbed.follower().await? };
    let others = testbed.others(&failed);
    let staying = testbed.devices_not_on(&failed.name);
    let load = testbed.load(LoadPlan::new(others.clone(), testbed.device_ids())).await?;

    testbed.network()?.lose(Loss::Port(failed.addresses.host, failed.addresses.peer))?;
    let failed_at = testbed.journal.now();
    let took = callable_again(testbed, &failed, failed_at).await?;
    let settled_term = term(&others[0]).await?;
    let mut violations = Vec::from_iter(stays_ready(&failed, "peer port").await);
    let cause = format!("its peer port {} cannot be reached", failed.peer_addr());
    violations.extend(misdiagnosed(&failed, &cause).await?);
    violations.extend(elected_since(&others[0], settled_term).await?);
    let dropped = testbed.network()?.dropped(failed.addresses.host)?;
    testbed.network()?.heal()?;

    violations.extend(testbed.check(load).await);
    violations.extend(moved(testbed, &staying, failed_at));
    let validity = Validity::when(dropped > 0, || "no packet was dropped".to_owned());
    Ok(RunReport::new(validity, violations).measured(CALLABLE_AGAIN, [took]))
}
