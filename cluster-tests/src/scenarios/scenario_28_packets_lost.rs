//! Scenario 28: 5% of the inbound packets of the leader or a follower are dropped. That node slows
//! down, but it must keep its lease, and calls to other nodes' devices must succeed.

use std::time::Duration;

use futures::FutureExt;
use rand::Rng;
use rollcall_proto::api::NodeState;
use rollcall_registry::limits::LEASE_TTL;

use super::{
    RunReport, Scenario, Validity,
    scenario_01_follower_killed::{ended_after, failures, moved},
};
use crate::{
    HEAL_TIMEOUT, Loss,
    history::Ending,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

/// The packet loss probability.
const LOSS_PROBABILITY: f64 = 0.05;
/// The duration of the fault, long enough for an unrenewed lease to expire and the expiry to be
/// reported.
const LOSSY_FOR: Duration = LEASE_TTL.saturating_add(Duration::from_secs(1));
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The number of packets that must be dropped in a valid run, so that both calls and Raft are
/// affected.
const MIN_DROPPED_PACKETS: u64 = 20;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 28,
    event: "packets lost at random on one node's wire",
    environments: &[Environment::OwnNetwork],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let lossy = if testbed.rng.random() { leader.clone() } else { testbed.follower().await? };
    let others = testbed.others(&lossy);
    let elsewhere = testbed.devices_not_on(&lossy.name);
    let all = testbed.device_ids();
    let term = others[0].api()?.cluster().await?.term;
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;

    let host = lossy.addresses.host;
    let from = testbed.journal.now();
    testbed.network()?.lose(Loss::Random(host, LOSS_PROBABILITY))?;
    let mut violations = Vec::new();
    while testbed.journal.now() < from + LOSSY_FOR {
        let nodes = others[0].api()?.nodes().await?;
        let down = nodes.iter().filter(|node| node.state() != NodeState::Up);
        violations.extend(down.map(|node| Violation::of("no_lease_is_lost", format!("{node:?}"))));
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let dropped = testbed.network()?.dropped(host)?;
    testbed.network()?.heal()?;
    let until = testbed.journal.now();

    violations.extend(testbed.check(load).await);
    let after = others[0].api()?.cluster().await?.term;
    let elections = after.saturating_sub(term);
    if elections > 1 {
        let what = format!("term changed from {term} to {after} during packet loss on {}", lossy.name);
        violations.push(Violation::of("at_most_one_election", what));
    }
    let calls = testbed.journal.calls();
    let (unaffected, mut slowed): (Vec<_>, Vec<_>) =
        ended_after(&calls, from).into_iter().partition(|call| elsewhere.contains(&call.device_id));
    slowed.retain(|call| call.sent_at < until);
    violations.extend(failures(&unaffected));
    violations.extend(moved(testbed, &elsewhere, from));
    let failed = slowed.iter().filter(|call| !call.ending().is_some_and(Ending::is_reply)).count();
    let validity = Validity::when(dropped >= MIN_DROPPED_PACKETS && !slowed.is_empty(), || {
        format!("{dropped} packets were dropped, {} calls went to the affected node", slowed.len())
    });
    Ok(RunReport::new(validity, violations)
        .measured(
            "call to its devices",
            slowed.iter().filter(|call| call.is_quick()).filter_map(|call| call.took()),
        )
        .counted("calls to its devices that failed", failed, slowed.len())
        .counted("runs with an election", usize::from(elections > 0), 1))
}
