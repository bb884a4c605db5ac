//! Scenario 20: all packets to and from the holder's host are dropped, without a TCP reset. Its
//! devices must detect this through heartbeats, move to other nodes and deliver their pending
//! replies.

use std::time::Duration;

use futures::{FutureExt, future::join_all};

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    bystanders::disturbed,
    loss_detection::{TARGETS, open_loop_calls},
    scenario_03_holder_killed::{BACK, LONG_CALL, in_flight, untyped, without_replay},
};
use crate::testbed::{Environment, LoadPlan, TestBed};

/// The name of the samples that exclude the two heartbeat intervals after which a device abandons a
/// silent connection.
const AFTER_DETECTION: &str = "device back after two heartbeats";
/// How long the host stays unreachable after its devices have moved.
const AWAY_FOR: Duration = Duration::from_secs(1);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 20,
    event: "the holder's host lost without RST (packets dropped)",
    environments: &[Environment::OwnNetwork],
    valid_runs_wanted: 20,
    targets: &[TARGETS[0], TARGETS[1], Target { sample: AFTER_DETECTION, most: Limit::Of(BACK) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let lost = testbed.follower().await?;
    let moving = testbed.devices_on(&lost.name);
    let all = testbed.device_ids();
    let (others, elsewhere) = (testbed.others(&lost), testbed.devices_not_on(&lost.name));
    let load = testbed.load(LoadPlan::new(others.clone(), all)).await?;
    let sleep_calls = testbed.sleep_calls(&others[0], &moving, LONG_CALL).await?;

    let lost_at = testbed.journal.now();
    let mut other_hosts = TestBed::addresses(&others);
    other_hosts.push(testbed.network()?.gateway());
    testbed.network()?.part(&[lost.addresses.host], &other_hosts)?;
    // The fault is fully in effect only after all `iptables` commands have finished.
    let silent_at = testbed.journal.now();
    let open_loop = open_loop_calls(testbed, &others, &moving)?;
    testbed.all_back(&moving, lost_at).await?;
    tokio::time::sleep(AWAY_FOR).await;
    join_all(sleep_calls).await;
    open_loop.ended().await;
    testbed.network()?.heal()?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    violations.extend(untyped(&calls, &moving, lost_at));
    violations.extend(without_replay(&calls, &moving, silent_at));
    violations.extend(disturbed(testbed, &elsewhere, &others, lost_at));
    let affected = in_flight(&calls, &moving, silent_at);
    let validity = Validity::when(affected >= moving.len(), || format!("{affected} calls were in flight"));
    let back = testbed.back_after(&moving, lost_at);
    let detection = 2 * testbed.environment().heartbeat();
    Ok(RunReport::new(validity, violations)
        .loss_detection(&calls, &others, &lost, &moving, silent_at)
        .measured(AFTER_DETECTION, back.iter().map(|took| took.saturating_sub(detection)))
        .measured("device back", back))
}
