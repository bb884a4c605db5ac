//! The checks that the scenarios of partial failures share.

use std::time::Duration;

use anyhow::ensure;

use super::{Limit, Target};
use crate::{
    HEAL_TIMEOUT, Node,
    invariants::Violation,
    testbed::{GROUP, TestBed},
    wait_until,
};

/// The name of the samples that [`callable_again`] measures.
pub(super) const CALLABLE_AGAIN: &str = "callable again";
/// The promise in the README.
pub(super) const TARGETS: &[Target] =
    &[Target { sample: CALLABLE_AGAIN, most: Limit::Of(Duration::from_secs(15)) }];

/// Waits until the devices of `failed` have left it, and every device replies through every other
/// node. Returns the time since `failed_at`.
pub(super) async fn callable_again(
    testbed: &TestBed,
    failed: &Node,
    failed_at: Duration,
) -> anyhow::Result<Duration> {
    let apis = testbed.others(failed).iter().map(|node| node.api()).collect::<anyhow::Result<Vec<_>>>()?;
    wait_until("every device is callable through the healthy nodes", HEAL_TIMEOUT, async || {
        let left = testbed.devices_on(&failed.name);
        ensure!(left.is_empty(), "{left:?} are still attached to {}", failed.name);
        for api in &apis {
            for device in testbed.device_ids() {
                api.echo(GROUP, &device).await?;
            }
        }
        Ok(testbed.journal.now().saturating_sub(failed_at))
    })
    .await
}

/// Runs `rollcall doctor` through `node`. Returns a violation unless it reports `cause` and does not
/// suggest `cluster recover`.
pub(super) async fn misdiagnosed(node: &Node, cause: &str) -> anyhow::Result<Option<Violation>> {
    let report = node.cli(&["doctor"]).await?.stdout;
    let is_right = report.contains(cause) && !report.contains("cluster recover");
    Ok((!is_right).then(|| Violation::of("doctor_names_the_cause", format!("expected {cause:?}:\n{report}"))))
}

/// Returns a violation unless `/readyz` of `node` soon fails with `reason`.
pub(super) async fn stays_ready(node: &Node, reason: &str) -> Option<Violation> {
    let unready = wait_until("the failed node is not ready", HEAL_TIMEOUT, async || {
        let (status, body) = node.get("/readyz").await?;
        ensure!(status == 503 && body.contains(reason), "{status}: {body}");
        Ok(())
    });
    unready.await.err().map(|error| Violation::of("failed_node_is_not_ready", format!("{error:#}")))
}

/// Returns the Raft term that `node` reports.
pub(super) async fn term(node: &Node) -> anyhow::Result<u64> {
    Ok(node.api()?.cluster().await?.term)
}

/// Returns a violation if the term that `node` reports is no longer `before`.
pub(super) async fn elected_since(node: &Node, before: u64) -> anyhow::Result<Option<Violation>> {
    let now = term(node).await?;
    Ok((now != before).then(|| Violation::of("no_election", format!("term changed from {before} to {now}"))))
}
