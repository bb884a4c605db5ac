//! The holder and the origin are cut off from Raft just after the holder's lease is renewed, while
//! their link stays up and the holder's clock runs slow. If the holder delivers calls after its
//! lease expires, `fenced_delivers_nothing` must detect it.

use std::time::Duration;

use anyhow::{Context, ensure};
use futures::FutureExt;
use rollcall_proto::api::ExamineNodeRequest;
use rollcall_registry::{
    faults::Failpoint,
    limits::{LEASE_MARGIN, LEASE_TTL},
};

use super::{Mutation, MutationTestBed};
use crate::{
    HEAL_TIMEOUT, Node, SPREAD_TIMEOUT,
    history::Ending,
    invariants::{FencedNode, fenced_delivers_nothing},
    scenarios::{RunReport, Validity},
    wait_until,
};

const TEST: &str = "the origin and a holder with a slow clock are cut off from Raft just after a lease renewal, while their link stays up";

/// The holder uses its lease until it expires by the local clock, with no margin for drift.
pub(super) const WITHOUT_MARGIN: Mutation = Mutation {
    description: "lease margin off",
    switch: Failpoint::MarginOff,
    test: TEST,
    caught_by: "fenced_delivers_nothing",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

/// The holder never checks whether its lease has expired.
pub(super) const WITHOUT_END: Mutation =
    Mutation { description: "lease expiry ignored", switch: Failpoint::LeaseUnwatched, ..WITHOUT_MARGIN };

/// How long calls continue after the lease has expired. Without the lease margin, a holder whose
/// clock is slow by a ninth overruns its lease by slightly more than this.
const AFTER_EXPIRY: Duration = Duration::from_millis(400);
/// The maximum age of the lease when the holder is cut off. The age shortens the overrun that the
/// test can observe.
const MAX_LEASE_AGE: Duration = Duration::from_millis(100);
const PACE: Duration = Duration::from_millis(25);

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let _device = testbed.attach(&holder).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let renewed = renewal(testbed, &holder).await?;
    testbed.fault(&holder, &[Failpoint::RaftCut, Failpoint::ClockSlow]).await?;
    let from = testbed.journal.now() + LEASE_TTL;
    testbed.fault(&caller, &[Failpoint::RaftCut]).await?;
    let until = renewed + LEASE_TTL + AFTER_EXPIRY;
    while testbed.journal.now() < until {
        testbed.send(&caller, testbed.request(0))?.await?;
        tokio::time::sleep(PACE).await;
    }
    let fenced = FencedNode { node: holder.name.clone(), from, to: testbed.journal.now(), serves_own: true };

    let mut violations = testbed.check().await?;
    let calls = testbed.journal.calls();
    violations.extend(fenced_delivers_nothing(&calls, &testbed.journal.executions(), &[fenced]));
    let late = calls.iter().filter(|call| call.sent_at >= from).filter_map(|call| call.ended.as_ref());
    let reached_holder = |ending: &Ending| ending.is_reply() || ending.reason() == Some("HOLDER_FENCED");
    let reached = late.filter(|(at, ending)| *at <= until && reached_holder(ending)).count();
    let validity =
        Validity::when(reached > 0, || "no call reached the holder just after its lease expired".into());
    Ok(RunReport::new(validity, violations))
}

/// Waits until a node has just renewed its lease, and returns the time of that heartbeat.
///
/// The time is derived from the remaining lease, because `ExamineNode` waits for an fsync, and two
/// samples can therefore be further apart than `AFTER_EXPIRY`.
async fn renewal(testbed: &MutationTestBed, node: &Node) -> anyhow::Result<Duration> {
    let margin = if testbed.is_mutated(Failpoint::MarginOff) { Duration::ZERO } else { LEASE_MARGIN };
    let mut api = node.api()?.cluster;
    let mut last = Duration::MAX;
    wait_until(&format!("the lease of {} is renewed", node.name), HEAL_TIMEOUT, async || {
        let examined = api.examine_node(ExamineNodeRequest::default()).await?.into_inner();
        let left: Duration = examined.lease_remaining.context("the node has no lease")?.try_into()?;
        let previous = std::mem::replace(&mut last, left);
        ensure!(left > previous, "remaining lease is {left:?}, previously {previous:?}");
        let age = (LEASE_TTL - margin).saturating_sub(left);
        ensure!(age <= MAX_LEASE_AGE, "the lease was renewed {age:?} ago");
        Ok(testbed.journal.now().saturating_sub(age))
    })
    .await
}
