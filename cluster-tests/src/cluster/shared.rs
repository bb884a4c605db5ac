//! A cluster shared by the tests of one file. These tests must be read-only or use separate
//! devices.

use std::{
    ops::Deref,
    sync::{Arc, Weak},
    thread,
};

use tokio::sync::{Mutex, Semaphore, SemaphorePermit};

use crate::{Cluster, ClusterPlan, ClusterSlot, limits, retry};

/// A lazily started cluster for use in a static. It stops when no test has used it for
/// `SHARED_CLUSTER_LINGER`, because even idle nodes use CPU time.
#[derive(Debug)]
pub struct SharedCluster {
    plan: fn() -> ClusterPlan,
    users: Semaphore,
    /// The cluster, and the slot that all of its tests share. The slot is released as soon as the
    /// cluster is unused, because other tests may be waiting for one.
    running: Mutex<(Weak<Cluster>, Weak<ClusterSlot>)>,
}

impl SharedCluster {
    pub const fn new(plan: fn() -> ClusterPlan) -> Self {
        Self {
            plan,
            users: Semaphore::const_new(limits::TESTS_PER_SHARED_CLUSTER),
            running: Mutex::const_new((Weak::new(), Weak::new())),
        }
    }

    /// Returns a guard for the cluster, starting the cluster if necessary.
    pub async fn acquire(&'static self) -> anyhow::Result<SharedClusterGuard> {
        let user = self.users.acquire().await?;
        let mut running = self.running.lock().await;
        // Upgrade first, so that the cluster does not stop while this test waits for a slot.
        let cluster = running.0.upgrade();
        let slot = match running.1.upgrade() {
            Some(slot) => slot,
            None => Arc::new(ClusterSlot::acquire().await?),
        };
        let cluster = match cluster {
            Some(cluster) => cluster,
            None => {
                let cluster = (self.plan)().beside_another().start().await?;
                cluster.discard_at_exit();
                Arc::new(cluster)
            }
        };
        *running = (Arc::downgrade(&cluster), Arc::downgrade(&slot));
        retry::forget_stalls();
        Ok(SharedClusterGuard { cluster, finished: false, _user: user, _slot: slot })
    }
}

/// One test's handle to a shared cluster. If it is dropped without [`SharedClusterGuard::finish`],
/// the cluster's logs and data are kept.
#[derive(Debug)]
pub struct SharedClusterGuard {
    cluster: Arc<Cluster>,
    finished: bool,
    _user: SemaphorePermit<'static>,
    _slot: Arc<ClusterSlot>,
}

impl SharedClusterGuard {
    /// Ends a passing test. Fails if a node exited unexpectedly or panicked.
    pub async fn finish(mut self) -> anyhow::Result<()> {
        self.cluster.check_health()?;
        self.finished = true;
        Ok(())
    }
}

impl Deref for SharedClusterGuard {
    type Target = Cluster;

    fn deref(&self) -> &Cluster {
        &self.cluster
    }
}

impl Drop for SharedClusterGuard {
    fn drop(&mut self) {
        if !self.finished {
            self.cluster.scratch().keep();
            if let Err(crash) = self.cluster.check_health() {
                retry::record_crash(&crash);
            }
        }
        // A thread, because the test's runtime ends with the test.
        let cluster = Arc::clone(&self.cluster);
        thread::spawn(move || {
            thread::sleep(limits::SHARED_CLUSTER_LINGER);
            drop(cluster);
        });
    }
}
