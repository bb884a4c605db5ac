//! Corrupts the data directory of a stopped voter.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::{Context, ensure};

use crate::{Node, cluster::runbook::run_cli};

/// A kind of damage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Damage {
    /// The data directory is wiped.
    Empty,
    /// A Raft log entry has a flipped bit.
    Log,
    /// The log file is truncated.
    LogCut,
    /// The snapshot has a flipped bit.
    Snapshot,
}

impl Damage {
    /// Kills `node` and damages its data. Its Raft log must have an entry that contains
    /// `device_id`.
    pub async fn strike(self, node: &Node, device_id: &str) -> anyhow::Result<()> {
        if self == Self::Snapshot {
            let copy = node.logs().join(format!("{}.backup", node.name));
            run_cli(node, &["snapshot", "save", "--stale", &copy.display().to_string()]).await?;
        }
        node.kill9()?;
        let log = node.data_dir.join("log").join("db");
        match self {
            Self::Empty => node.wipe(),
            // Corrupt every copy of the entry, because sled may have written several and can read
            // any of them.
            Self::Log => change(&log, |bytes| {
                offsets(bytes, device_id).into_iter().for_each(|offset| bytes[offset] ^= 1);
            }),
            Self::LogCut => change(&log, |bytes| {
                let end = offsets(bytes, device_id).first().copied();
                bytes.truncate(end.unwrap_or(bytes.len()));
            }),
            Self::Snapshot => change(&newest(&node.data_dir.join("snapshots"))?, |bytes| {
                let middle = bytes.len() / 2;
                bytes[middle] ^= 1;
            }),
        }
    }

    /// Returns a fragment of the error that the node reports for this damage.
    pub fn error_fragment(self) -> &'static str {
        match self {
            Self::Empty => "lost its disk",
            Self::Log | Self::LogCut => "the log",
            Self::Snapshot => "the snapshot",
        }
    }
}

/// Rewrites `file` using `by`. Fails if the contents are unchanged.
fn change(file: &Path, by: impl FnOnce(&mut Vec<u8>)) -> anyhow::Result<()> {
    let before = fs::read(file).with_context(|| format!("cannot read {}", file.display()))?;
    let mut after = before.clone();
    by(&mut after);
    ensure!(after != before, "found nothing to corrupt in {}", file.display());
    fs::write(file, after).with_context(|| format!("cannot write {}", file.display()))
}

/// Returns the offsets of `device_id` in `bytes`.
fn offsets(bytes: &[u8], device_id: &str) -> Vec<usize> {
    let windows = bytes.windows(device_id.len()).enumerate();
    windows.filter(|(_, window)| *window == device_id.as_bytes()).map(|(at, _)| at).collect()
}

fn newest(directory: &Path) -> anyhow::Result<PathBuf> {
    let names = fs::read_dir(directory).with_context(|| format!("cannot list {}", directory.display()))?;
    let newest = names.filter_map(|name| name.ok().map(|name| name.path())).max();
    newest.with_context(|| format!("{} is empty", directory.display()))
}
