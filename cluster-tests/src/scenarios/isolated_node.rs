//! The shared isolation phase of the partition scenarios.

use std::time::Duration;

use tokio::time::sleep;

use crate::{
    Node,
    invariants::FencedNode,
    testbed::{Environment, OpenLoopCalls, TestBed},
};

/// Keeps `node` isolated for `duration` after its devices have moved to other nodes, and at least
/// until `calls` have ended. Returns the interval in which it was fenced.
///
/// One device still has a stream to the node. With `isolation = serve_local`, the node may keep
/// serving that device to local callers. With `isolation = fence`, this sends local calls after the
/// lease has expired, which the node must refuse.
pub(super) async fn stay_apart(
    testbed: &TestBed,
    node: &Node,
    fenced_from: Duration,
    duration: Duration,
    calls: OpenLoopCalls,
) -> anyhow::Result<FencedNode> {
    let must_fence = has_to_fence(testbed);
    if must_fence {
        sleep(fenced_from.saturating_sub(testbed.background.journal.now())).await;
        testbed.background.call_through_home(node)?;
    }
    sleep(duration).await;
    calls.ended().await;
    let to = testbed.background.journal.now();
    Ok(FencedNode { node: node.name.clone(), from: fenced_from, to, serves_own: !must_fence })
}

/// Returns whether nodes without a lease must refuse all calls.
pub(super) fn has_to_fence(testbed: &TestBed) -> bool {
    testbed.environment() == Environment::OwnNetworkFenced
}
