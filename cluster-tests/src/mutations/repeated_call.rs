//! A caller sends an idempotent call through two nodes with the same request id. Without
//! deduplication, `at_most_once` must detect the second execution.

use futures::{FutureExt, future::join_all};
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::faults::Failpoint;

use super::{Mutation, MutationTestBed};
use crate::{
    SPREAD_TIMEOUT,
    scenarios::{RunReport, Validity},
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "de-duplication off",
    switch: Failpoint::Repeats,
    test: "an idempotent call is sent through two nodes to a device that does not deduplicate",
    caught_by: "at_most_once",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (leader, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let _device = testbed.attach(&holder).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let request = InvokeRequest { idempotent: true, ..testbed.request(300) };
    let first = testbed.send(&caller, request.clone())?;
    testbed.runs(&request.request_id).await?;
    let second = testbed.send(&leader, request)?;
    join_all([first, second]).await;

    let violations = testbed.check().await?;
    let calls = testbed.journal.calls();
    let answered = calls.iter().filter(|call| call.ending().is_some_and(|ending| ending.is_reply()));
    let answered = answered.count();
    Ok(RunReport::new(
        Validity::when(answered == 2, || format!("only {answered} of 2 calls got a reply")),
        violations,
    ))
}
