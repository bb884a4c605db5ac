//! A caller cancels a running call. If the node leaks the pending entry, `tables_empty` must detect
//! it.

use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{Mutation, MutationTestBed};
use crate::{
    SPREAD_TIMEOUT,
    scenarios::{RunReport, Validity},
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "pending entries leaked",
    switch: Failpoint::PendingLeaked,
    test: "a caller cancels a running call",
    caught_by: "tables_empty",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (_, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let _device = testbed.attach(&holder).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let (api, request) = (caller.api()?, testbed.request(500));
    let name = request.request_id.clone();
    // The call is not recorded in the journal, because it never gets a result.
    let leaving = tokio::spawn(async move { api.call(request).await.map(drop) });
    testbed.runs(&name).await?;
    leaving.abort();
    let left = leaving.await.is_err();
    let violations = testbed.check().await?;
    Ok(RunReport::new(Validity::when(left, || "the call ended before it was cancelled".into()), violations))
}
