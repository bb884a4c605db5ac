//! A second process takes over a device during a non-idempotent call. If the gateway retries the
//! call despite its unknown outcome, `at_most_once` must detect it.

use futures::FutureExt;
use rollcall_registry::faults::Failpoint;

use super::{Mutation, MutationTestBed};
use crate::{
    SPREAD_TIMEOUT,
    history::CallOutcome,
    scenarios::{RunReport, Validity},
};

pub(super) const MUTATION: Mutation = Mutation {
    description: "retry on UNKNOWN",
    switch: Failpoint::UnknownRetried,
    test: "a second process takes over the device during a non-idempotent call",
    caught_by: "at_most_once",
    run_once: |testbed| run_once(testbed).boxed_local(),
};

async fn run_once(testbed: &MutationTestBed) -> anyhow::Result<RunReport> {
    let (leader, caller, holder) = testbed.cluster.leader_and_two_others().await?;
    let _previous = testbed.attach(&holder).await?;
    testbed.cluster.caught_up(SPREAD_TIMEOUT).await?;
    let request = testbed.request(1_000);
    let name = request.request_id.clone();
    let waiting = testbed.send(&caller, request)?;
    testbed.runs(&name).await?;
    let _newer = testbed.attach(&leader).await?;
    waiting.await?;

    let violations = testbed.check().await?;
    let (calls, runs) = (testbed.journal.calls(), testbed.journal.executions().len());
    let known = calls.first().and_then(|call| call.ending()).map(|ending| ending.known());
    let validity = Validity::when(known == Some(CallOutcome::Unknown) || runs > 1, || {
        format!("the takeover did not interrupt the call: {calls:?}")
    });
    Ok(RunReport::new(validity, violations))
}
