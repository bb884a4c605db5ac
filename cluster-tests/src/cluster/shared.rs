//! A cluster shared by the tests of one file. These tests must be read-only or use separate
//! devices.

use std::{
    ops::Deref,
    sync::{Arc, Weak},
};

use tokio::sync::Mutex;

use super::slot::ClusterSlot;
use crate::{Cluster, ClusterPlan, retry};

/// A lazily started cluster for use in a static. It stops at process exit, or when it is unused and
/// another shared cluster starts.
#[derive(Debug)]
pub struct SharedCluster {
    cluster: Mutex<Option<Arc<Cluster>>>,
    plan: fn() -> ClusterPlan,
    /// The cluster slot, shared by all tests that use this cluster. The slot is released while the
    /// cluster is unused, because other tests may be waiting for one.
    cluster_slot: Mutex<Weak<ClusterSlot>>,
}

/// The running shared clusters. Tests run file by file, so a cluster that is unused when the next
/// one starts is stopped to save CPU.
static STARTED: parking_lot::Mutex<Vec<&'static SharedCluster>> = parking_lot::Mutex::new(Vec::new());

impl SharedCluster {
    pub const fn new(plan: fn() -> ClusterPlan) -> Self {
        Self { cluster: Mutex::const_new(None), plan, cluster_slot: Mutex::const_new(Weak::new()) }
    }

    /// Returns a guard for the cluster, starting the cluster if necessary.
    pub async fn acquire(&'static self) -> anyhow::Result<SharedClusterGuard> {
        let cluster_slot = self.acquire_slot().await?;
        let mut current = self.cluster.lock().await;
        let cluster = match &*current {
            Some(cluster) => Arc::clone(cluster),
            None => {
                STARTED.lock().retain(|other| !other.has_ended());
                let cluster = Arc::new((self.plan)().beside_another().start().await?);
                cluster.discard_at_exit();
                STARTED.lock().push(self);
                Arc::clone(current.insert(cluster))
            }
        };
        retry::forget_stalls();
        Ok(SharedClusterGuard { cluster, finished: false, _slot: cluster_slot })
    }

    /// Stops the cluster if it is unused, and returns whether it did.
    fn has_ended(&self) -> bool {
        // If the lock is held, a test is about to use the cluster.
        let Ok(mut cluster) = self.cluster.try_lock() else { return false };
        cluster.take_if(|cluster| Arc::strong_count(cluster) == 1).is_some()
    }

    async fn acquire_slot(&self) -> anyhow::Result<Arc<ClusterSlot>> {
        let mut current = self.cluster_slot.lock().await;
        if let Some(cluster_slot) = current.upgrade() {
            return Ok(cluster_slot);
        }
        let cluster_slot = Arc::new(ClusterSlot::acquire().await?);
        *current = Arc::downgrade(&cluster_slot);
        Ok(cluster_slot)
    }
}

/// One test's handle to a shared cluster. If it is dropped without [`SharedClusterGuard::finish`],
/// the cluster's logs and data are kept.
#[derive(Debug)]
pub struct SharedClusterGuard {
    cluster: Arc<Cluster>,
    finished: bool,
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
    }
}
