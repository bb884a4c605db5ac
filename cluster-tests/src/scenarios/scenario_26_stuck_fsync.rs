//! Scenario 26: a node's fsyncs hang. The other nodes must keep committing changes. No
//! acknowledged change may be lost, and calls to other nodes' devices must succeed. The node must
//! report that it is not ready, and recover when the disk does.

use std::time::{Duration, Instant};

use anyhow::ensure;
use futures::FutureExt;
use rand::Rng;
use rollcall_registry::faults::Failpoint;

use super::{
    Limit, RunReport, Scenario, Target, Validity,
    records::lost_records,
    scenario_01_follower_killed::{ended_after, failures, moved},
};
use crate::{
    HEAL_TIMEOUT,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed, connect},
    wait_until,
};

/// How long the disk is stuck: longer than an election, and than a node's lease.
const STUCK: Duration = Duration::from_secs(5);
/// The delay between connects during the fault, each of which appends a Raft entry.
const PAUSE: Duration = Duration::from_millis(250);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 26,
    event: "a stuck fsync, of the leader or a follower",
    environments: &[Environment::Faults],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "connect pause", most: Limit::Of(Duration::from_millis(1_500)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let leader = testbed.cluster.leader(HEAL_TIMEOUT).await?;
    let stuck = if testbed.rng.random() { leader.clone() } else { testbed.follower().await? };
    let through = testbed.others(&stuck);
    let called = testbed.devices_not_on(&stuck.name);
    let before = testbed.cluster.leader(HEAL_TIMEOUT).await?.api()?.cluster().await?;
    let load = testbed.load(LoadPlan::new(through.clone(), called.clone())).await?;

    let stuck_at = testbed.journal.now();
    stuck.switch(&[Failpoint::SyncsStuck]).await?;
    let (since, mut connects, mut acknowledged) = (Instant::now(), Vec::new(), Vec::new());
    while since.elapsed() < STUCK {
        let name = format!("probe-{stuck_at:?}-{}", connects.len());
        let (pause, device_id) = connect(&through[0], Instant::now(), &name).await?;
        connects.push(pause);
        acknowledged.push(device_id);
        tokio::time::sleep(PAUSE).await;
    }
    let until = testbed.journal.now();
    let now = wait_until("the other nodes have a quorum and a leader", HEAL_TIMEOUT, async || {
        let now = through[0].api()?.cluster().await?;
        ensure!(now.has_quorum && !now.leader.is_empty(), "{now:?}");
        Ok(now)
    })
    .await?;
    let readiness = wait_until("the node reports a stalled disk write", HEAL_TIMEOUT, async || {
        let (status, body) = stuck.get("/readyz").await?;
        ensure!(status == 503 && body.contains("a disk write has been stalled"), "{status}: {body}");
        Ok(())
    })
    .await;
    let written = stuck.api()?.cluster().await?.last_log_index.saturating_sub(before.last_log_index);
    stuck.switch(&[]).await?;

    let mut violations = testbed.check(load).await;
    let calls = testbed.journal.calls();
    let affected = ended_after(&calls, stuck_at);
    violations.extend(failures(&affected));
    violations.extend(moved(testbed, &called, stuck_at));
    violations.extend(lost_records(testbed, &acknowledged).await?);
    if let Err(error) = readiness {
        violations.push(Violation::of("stuck_disk_is_told", format!("{error:#}")));
    }
    if stuck.name != leader.name && now.term != before.term {
        violations
            .push(Violation::of("no_election", format!("term changed from {} to {}", before.term, now.term)));
    }
    let while_stuck = affected.iter().filter(|call| call.sent_at < until).count();
    let validity = Validity::when(written > 0 && while_stuck >= 50, || {
        format!("the node received {written} entries, {while_stuck} calls overlapped the fault")
    });
    Ok(RunReport::new(validity, violations).measured("connect pause", connects))
}
