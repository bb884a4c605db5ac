//! Tests compatibility with a released commit: its nodes, data, agent, CLI and libraries.
//!
//! `CLUSTER_TESTS_RELEASE` selects the commit. The tests are ignored by default because they build
//! it.

mod call_paths;
mod cli;
mod fleet;
mod journal;
mod libraries;
mod under_load;
mod writes;

use rollcall_cluster_tests::Release;
use tokio::{sync::OnceCell, task::spawn_blocking};

/// The commit of the first release, which is the oldest version that must remain compatible.
const FIRST_RELEASE: &str = "e50a214";
/// The feature level of [`FIRST_RELEASE`].
const FIRST_LEVEL: u32 = 3;

fn commit() -> String {
    std::env::var("CLUSTER_TESTS_RELEASE").unwrap_or_else(|_| FIRST_RELEASE.to_owned())
}

/// Returns the release under test, and builds it on first use.
async fn release() -> anyhow::Result<&'static Release> {
    static RELEASE: OnceCell<Release> = OnceCell::const_new();
    RELEASE.get_or_try_init(|| async { spawn_blocking(|| Release::build(&commit())).await? }).await
}
