//! Scenario 37: the nodes are as far apart as the manual allows. No call may fail, the leader must
//! stay, and the nodes must report their round trips.

use std::time::Duration;

use anyhow::Context;
use futures::FutureExt;
use tokio::time::sleep;

use super::{
    RunReport, Scenario, Validity,
    partial_failure::{elected_since, term},
    scenario_01_follower_killed::{ended_after, failures, moved},
};
use crate::{
    HEAL_TIMEOUT, Series,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

/// Several leases, and many election timeouts.
const OBSERVED: Duration = Duration::from_secs(15);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 37,
    event: "voters 150 ms apart and a learner 300 ms away",
    environments: &[Environment::Distant],
    valid_runs_wanted: 20,
    targets: &[],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let all = testbed.device_ids();
    let term_before = term(&leader).await?;
    let load = testbed.load(LoadPlan::new(testbed.cluster.running(), all.clone())).await?;

    let since = testbed.journal.now();
    sleep(OBSERVED).await;
    let series = r#"rollcall_peer_round_trip_seconds{peer="n4"}"#;
    let round_trip = Series::find(&leader.metrics().await?, series).context("no round trip is exported")?;
    let mut violations = Vec::from_iter(elected_since(&leader, term_before).await?);
    let report = leader.cli(&["doctor"]).await?.stdout;
    if ["did not respond", "peer port", "link is down"].iter().any(|finding| report.contains(finding)) {
        violations.push(Violation::of("doctor_names_the_cause", report));
    }

    violations.extend(testbed.check(load).await);
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, since);
    let failed = failures(&affected);
    let failed_calls = failed.len();
    violations.extend(failed);
    violations.extend(moved(testbed, &all, since));
    let validity = Validity::when(round_trip >= 0.3 && affected.len() >= 50, || {
        format!("{} calls, with a round trip of {round_trip} s to the learner", affected.len())
    });
    Ok(RunReport::new(validity, violations).counted("calls failed", failed_calls, affected.len()))
}
