//! The origin misses the device's newer session on the same holder and forwards a call with the old
//! epoch. If the holder skips the epoch check, `frames_match_routes` must detect it.

use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{Mutation, MutationTestBed};
use crate::{
    SPREAD_TIMEOUT,
    scenarios::{RunReport, Validity},
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "epoch check off",
    switch: Failpoint::EpochUnchecked,
    test: "the origin is cut off from Raft while the device opens a new session on the same holder",
    caught_by: "frames_match_routes",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let previous = testbed.attach(&holder).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    testbed.fault(&caller, &[Failpoint::RaftCut]).await?;
    let newer = testbed.attach(&holder).await?;
    let route = testbed.read(&caller).await?;
    testbed.send(&caller, testbed.request(0))?.await?;
    testbed.read(&caller).await?;

    let violations = testbed.check().await?;
    let calls = testbed.journal.calls();
    let ending = calls.first().and_then(|call| call.ending());
    let reached_holder =
        ending.is_some_and(|ending| ending.is_reply() || ending.reason() == Some("STALE_ROUTE"));
    let validity = Validity::when(route == Some(previous.epoch) && reached_holder, || {
        format!(
            "route epoch {route:?}, session epochs {} and {}, result {ending:?}",
            previous.epoch, newer.epoch
        )
    });
    Ok(RunReport::new(validity, violations))
}
