//! Scenario 11: all nodes are killed simultaneously and restarted. The cluster must recover its id
//! and device records without an operator.

use std::time::{Duration, Instant};

use futures::{FutureExt, future::join_all};

use super::{Limit, RunReport, Scenario, Target, Validity, records::lost_records};
use crate::{
    DeviceBuilder, HEAL_TIMEOUT,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
};

const LONG_CALL: Duration = Duration::from_millis(1_000);
/// The number of detached devices, whose records can only be recovered from disk.
const RECORDS: usize = 5;

pub(super) const SCENARIO: Scenario = Scenario {
    number: 11,
    event: "all nodes killed at once and started again",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 5,
    targets: &[Target { sample: "ready", most: Limit::Of(Duration::from_secs(10)) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let nodes = testbed.cluster.running();
    let all = testbed.device_ids();
    let before = nodes[0].api()?.cluster().await?;
    let records: Vec<_> =
        (0..RECORDS).map(|number| format!("record-{}-{number}", before.last_log_index)).collect();
    for name in &records {
        DeviceBuilder::new(name, "records").attach(&[nodes[0].device_url()]).await?.shutdown().await;
    }
    let load = testbed.load(LoadPlan::new(nodes.clone(), all.clone())).await?;
    let sleep_calls = testbed.sleep_calls(&nodes[0], &all, LONG_CALL).await?;

    let killed_at = testbed.journal.now();
    nodes.iter().try_for_each(|node| node.kill9())?;
    let since = Instant::now();
    nodes.iter().try_for_each(|node| node.start())?;
    testbed.cluster.settled(HEAL_TIMEOUT).await?;
    let ready = since.elapsed();
    join_all(sleep_calls).await;

    let mut violations = testbed.check(load).await;
    for node in &nodes {
        let after = node.api()?.cluster().await?;
        if after.cluster_id != before.cluster_id {
            violations
                .push(Violation::of("one_cluster", format!("cluster changed from {before:?} to {after:?}")));
        }
    }
    violations.extend(lost_records(testbed, &records).await?);
    let back = testbed.back_after(&all, killed_at);
    let validity =
        Validity::when(back.len() == all.len(), || format!("only {} devices lost their session", back.len()));
    Ok(RunReport::new(validity, violations).measured("ready", [ready]).measured("device back", back))
}
