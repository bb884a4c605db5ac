//! Limits the tests to one browser at a time.
//!
//! Chromium runs over a hundred threads, which compete for the CPUs with the few threads of a node.
//! On a small machine, several browsers starve a cluster until it loses its leader and its leases.
//! Cluster slots do not prevent this, because tests that share a cluster also share its slot.

use std::ops::Deref;

use rollcall_cluster_tests::Browser;
use tokio::sync::{Mutex, MutexGuard};

static SLOT: Mutex<()> = Mutex::const_new(());

/// Waits until no other test has a browser. A test whose subprocess starts one holds the guard.
pub(crate) async fn reserve() -> MutexGuard<'static, ()> {
    SLOT.lock().await
}

/// The only running browser of this process.
pub(crate) struct SoleBrowser {
    browser: Browser,
    _slot: MutexGuard<'static, ()>,
}

impl SoleBrowser {
    /// Waits until no other test has a browser, and then calls [`Browser::start`].
    ///
    /// Call this before acquiring a cluster. The test with the browser may be waiting for a cluster
    /// slot, so the opposite order could deadlock.
    pub(crate) async fn start() -> anyhow::Result<Option<Self>> {
        let slot = reserve().await;
        Ok(Browser::start().await?.map(|browser| Self { browser, _slot: slot }))
    }

    /// See [`Browser::finish`].
    pub(crate) async fn finish(self) -> anyhow::Result<()> {
        self.browser.finish().await
    }
}

impl Deref for SoleBrowser {
    type Target = Browser;

    fn deref(&self) -> &Browser {
        &self.browser
    }
}
