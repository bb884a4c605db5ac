//! Runs the soak test for 20 seconds, and checks that the nodes' resource usage does not grow under
//! churn.

use anyhow::ensure;
use rollcall_cluster_tests::{
    Scratch,
    soak::{ChurnEvent, Soak, cluster_plan, report},
};

#[tokio::test(flavor = "multi_thread")]
async fn resource_usage_does_not_grow_under_churn() -> anyhow::Result<()> {
    let (scratch, seed) = (Scratch::new("soak")?, rand::random::<u32>().into());
    eprintln!("seed {seed}");
    let soaked = Soak::brief(seed, scratch.path().join("progress.tsv")).run(cluster_plan()).await?;
    eprintln!("{}", report(&soaked));
    ensure!(soaked.grown().is_empty(), "{}", soaked.verdict());
    // Do not require `Moved` events, because short-lived devices may spread evenly across the nodes
    // without rebalancing having to move any.
    let missing: Vec<_> = soaked.missing().into_iter().filter(|what| *what != ChurnEvent::Moved).collect();
    ensure!(missing.is_empty(), "churn events never occurred: {missing:?}");
    scratch.discard()
}
