//! Scenario 23: a node receives SIGTERM while there is no quorum. Calls in flight must finish, and
//! the node must exit cleanly within its supervisor's grace period.

use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use futures::{FutureExt, future::join_all};
use rand::seq::IndexedRandom;

use super::{Limit, RunReport, Scenario, Target, Validity};
use crate::{
    HEAL_TIMEOUT,
    history::Ending,
    invariants::Violation,
    testbed::{Environment, LoadPlan, TestBed},
    wait_until,
};

const LONG_CALL: Duration = Duration::from_millis(3_000);
/// The target for exiting: `drain_grace` (10 s on the test bed), plus 2 s for closing connections
/// and 2 s for trying to notify the cluster. These two steps must not shorten `drain_grace`, which
/// is reserved for calls in flight and by default equals their deadline.
/// `docs/operating/membership.md` recommends that supervisors allow 15 s for these steps.
const GRACE: Duration = Duration::from_millis(14_000);

pub(super) const SCENARIO: Scenario = Scenario {
    number: 23,
    event: "drain without quorum",
    environments: &[Environment::Loopback],
    valid_runs_wanted: 20,
    targets: &[Target { sample: "exit", most: Limit::Of(GRACE) }],
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &mut TestBed) -> anyhow::Result<RunReport> {
    let running = testbed.cluster.running();
    let Some(last) = running.choose(&mut testbed.rng).cloned() else { bail!("no node is running") };
    let own = testbed.devices_on(&last.name);
    let load = testbed.load(LoadPlan::new(vec![last.clone()], own.clone())).await?;
    let lost = testbed.others(&last);
    lost.iter().try_for_each(|node| node.kill9())?;
    wait_until("the remaining node reports that there is no quorum", HEAL_TIMEOUT, async || {
        let cluster = last.api()?.cluster().await?;
        ensure!(!cluster.has_quorum, "{cluster:?}");
        Ok(())
    })
    .await?;
    let sleep_calls = testbed.sleep_calls(&last, &own, LONG_CALL).await?;
    let since = Instant::now();
    let status = last.stop().await;
    let took = since.elapsed();
    join_all(sleep_calls).await;
    testbed.cluster.nodes.iter().try_for_each(|node| node.start())?;

    let mut violations = Vec::new();
    match status {
        Ok(status) if status.success() => {}
        Ok(status) => violations.push(Violation::of("it_exits_cleanly", status.to_string())),
        Err(error) => violations.push(Violation::of("it_exits_cleanly", format!("{error:#}"))),
    }
    violations.extend(testbed.check(load).await);
    let calls = testbed.journal.calls();
    let sleep_calls = calls.iter().filter(|call| call.request_id.starts_with("nap-"));
    let cut_short: Vec<_> = sleep_calls.filter(|call| !call.ending().is_some_and(Ending::is_reply)).collect();
    violations
        .extend(cut_short.iter().map(|call| Violation::of("calls_in_flight_finish", format!("{call:?}"))));
    let validity = Validity::when(!own.is_empty(), || "no call was in flight".into());
    Ok(RunReport::new(validity, violations).measured("exit", [took]))
}
