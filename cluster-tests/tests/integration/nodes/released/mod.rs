//! Tests compatibility with the previous release: its nodes, agent, CLI and libraries.
//!
//! The tests are ignored by default because they build that release.

mod call_paths;
mod cli;
mod fleet;
mod journal;
mod leadership;
mod libraries;
mod pinned;
mod under_load;
mod writes;

use rollcall_cluster_tests::Release;
use tokio::{sync::OnceCell, task::spawn_blocking};

/// Returns the release under test, and builds it on first use.
async fn release() -> anyhow::Result<&'static Release> {
    static RELEASE: OnceCell<Release> = OnceCell::const_new();
    RELEASE.get_or_try_init(|| async { spawn_blocking(Release::build).await? }).await
}
