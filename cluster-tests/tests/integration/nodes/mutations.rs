//! Mutation tests: disabling each safeguard with a failpoint must violate the invariant that it
//! protects.

use anyhow::ensure;
use rollcall_cluster_tests::{
    mutations::{MUTATIONS, Mutation, MutationTestBed, is_permitted, table},
    not_run,
};
use rollcall_registry::faults::Failpoint;

/// Runs the test that [`MUTATIONS`] lists for the failpoint `switch`. The test must pass without
/// the failpoint, and must violate the listed invariant with it.
async fn caught(switch: Failpoint) -> anyhow::Result<()> {
    all_caught(&[switch]).await
}

/// Like [`caught`], for several mutations that share a test.
async fn all_caught(switches: &[Failpoint]) -> anyhow::Result<()> {
    let mutations: Vec<_> = MUTATIONS.iter().filter(|mutation| switches.contains(&mutation.switch)).collect();
    ensure!(
        mutations.len() == switches.len(),
        "not all of {switches:?} are in the mutation table:\n{}",
        table()
    );
    ensure!(
        mutations.iter().all(|mutation| mutation.test == mutations[0].test),
        "mutations {switches:?} should share one test"
    );
    if let Some(mutation) = mutations.iter().find(|mutation| !is_permitted(mutation)) {
        not_run(format!("{} requires permission to use strace", mutation.description));
        return Ok(());
    }
    let mut testbed = MutationTestBed::set().await?;
    let found = testbed.run(mutations[0], &[]).await?;
    ensure!(found.is_empty(), "invariants violated without any mutation: {found:#?}");
    for mutation in mutations {
        let found = testbed.run(mutation, &[mutation.switch]).await?;
        let Mutation { description, caught_by, .. } = mutation;
        let is_caught = found.iter().any(|broken| broken.invariant == *caught_by);
        ensure!(is_caught, "{description}: expected a violation of {caught_by}, got {found:#?}");
        eprintln!("{description}: {}", found[0]);
    }
    testbed.cluster.finish().await
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_epoch_check_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::EpochUnchecked).await
}

#[tokio::test(flavor = "multi_thread")]
async fn unconditional_close_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::ClosesUnconditional).await
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_deduplication_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::Repeats).await
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_fsync_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::SyncsSkipped).await
}

#[tokio::test(flavor = "multi_thread")]
async fn missing_lease_margin_or_expiry_check_is_caught() -> anyhow::Result<()> {
    all_caught(&[Failpoint::MarginOff, Failpoint::LeaseUnwatched]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn retry_after_unknown_outcome_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::UnknownRetried).await
}

#[tokio::test(flavor = "multi_thread")]
async fn pending_call_leak_is_caught() -> anyhow::Result<()> {
    caught(Failpoint::PendingLeaked).await
}
