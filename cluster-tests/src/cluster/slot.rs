//! Limits the number of concurrent clusters across all test processes, using file locks.

use std::{
    fs::{File, OpenOptions},
    ops::Range,
    path::PathBuf,
};

use anyhow::{Context, bail};
use fs4::fs_std::FileExt;

use crate::{host::idle_processors::IdleMeasurement, limits, wait::wait_until};

/// A permit to run one cluster, released on drop.
#[derive(Debug)]
pub(crate) struct ClusterSlot {
    _locked: File,
}

impl ClusterSlot {
    /// Waits for a free slot. Extra slots are available while the CPUs are idle.
    pub(crate) async fn acquire() -> anyhow::Result<Self> {
        let mut measurement = None;
        wait_until("a cluster slot is free", limits::SLOT_TIMEOUT, async || {
            if let Some(slot) = Self::free(0..limits::CONCURRENT_CLUSTERS)? {
                return Ok(slot);
            }
            if measurement.is_none() {
                measurement = IdleMeasurement::begin()?;
            }
            let idle = measurement.as_ref().map(IdleMeasurement::result).transpose()?.flatten();
            if idle == Some(true)
                && let Some(slot) = Self::free(limits::CONCURRENT_CLUSTERS..limits::CLUSTERS_AT_MOST)?
            {
                return Ok(slot);
            }
            if idle.is_some() {
                measurement = None;
            }
            bail!("{} clusters are running and the CPUs are busy", limits::CONCURRENT_CLUSTERS)
        })
        .await
    }

    fn free(numbers: Range<usize>) -> anyhow::Result<Option<Self>> {
        for number in numbers {
            if let Some(locked) = try_lock(&format!("turn-{number}"))? {
                return Ok(Some(Self { _locked: locked }));
            }
        }
        Ok(None)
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
