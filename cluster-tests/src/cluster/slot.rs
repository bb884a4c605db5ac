//! Limits the number of concurrent clusters across all test processes, using file locks.
//!
//! Most clusters spend most of their time waiting for timeouts, but a few need a whole CPU, and an
//! overloaded cluster loses its leader and its leases. A fixed limit would be too low for the first
//! kind or too high for the second. Beyond `CONCURRENT_CLUSTERS`, a cluster therefore starts only
//! after a period in which the CPUs had idle time and no other cluster started.

use std::{
    fs::{File, OpenOptions},
    path::PathBuf,
};

use anyhow::{Context, ensure};
use fs4::fs_std::FileExt;
use tokio::sync::Mutex;

use crate::{host::idle_processors::IdleMeasurement, limits, wait::wait_until};

/// The tests of a process receive slots in the order of their requests.
static QUEUE: Mutex<()> = Mutex::const_new(());

/// A permit to run one cluster, released on drop. A [`crate::Cluster`] acquires its own, so only a
/// test that starts nodes in another way needs one.
#[derive(Debug)]
pub struct ClusterSlot {
    _locked: File,
}

impl ClusterSlot {
    /// Waits until another cluster may start.
    pub async fn acquire() -> anyhow::Result<Self> {
        let _first = QUEUE.lock().await;
        let _admitting = wait_until("this process may start a cluster", limits::SLOT_TIMEOUT, async || {
            try_lock("admission")?.context("another test process is waiting for a cluster slot")
        })
        .await?;
        let mut measurement = IdleMeasurement::begin()?;
        wait_until("a cluster slot is free", limits::SLOT_TIMEOUT, async || {
            let is_idle = measurement.found_idle_time()?;
            let mut free = Self::all_free()?;
            let running = limits::CLUSTERS_AT_MOST - free.len();
            ensure!(
                running < limits::CONCURRENT_CLUSTERS || is_idle,
                "{running} clusters are running and the CPUs are busy"
            );
            free.pop().with_context(|| format!("{running} clusters are running"))
        })
        .await
    }

    fn all_free() -> anyhow::Result<Vec<Self>> {
        let locks = (0..limits::CLUSTERS_AT_MOST).map(|number| try_lock(&format!("turn-{number}")));
        locks.filter_map(Result::transpose).map(|locked| Ok(Self { _locked: locked? })).collect()
    }
}

/// Tries to take a machine-wide file lock, which is released on drop or process exit.
pub(crate) fn try_lock(name: &str) -> anyhow::Result<Option<File>> {
    let directory = std::env::temp_dir().join("rollcall-cluster-tests");
    std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {}", directory.display()))?;
    let path: PathBuf = directory.join(format!("{name}.lock"));
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(&path);
    let file = file.with_context(|| format!("cannot open {}", path.display()))?;
    Ok(file.try_lock_exclusive()?.then_some(file))
}
