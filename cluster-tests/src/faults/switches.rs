//! Controls a node's failpoints through a file, which the node acknowledges in a `.seen` file.

use std::{ffi::OsStr, path::PathBuf};

use anyhow::{Context, ensure};
use rollcall_registry::faults::{FILE_VARIABLE, Failpoint};

use crate::{limits, wait_until};

/// The failpoint file of one node.
#[derive(Debug, Clone)]
pub(crate) struct FaultFile(PathBuf);

impl FaultFile {
    /// The file need not exist yet.
    pub(crate) fn new(path: PathBuf) -> Self {
        Self(path)
    }

    /// Returns the environment variable that passes the path to the node.
    pub(crate) fn variable(&self) -> (&'static str, &OsStr) {
        (FILE_VARIABLE, self.0.as_os_str())
    }

    /// Enables exactly the failpoints in `on`. The file is replaced atomically, because the node
    /// may read it at any time.
    pub(crate) fn write(&self, on: &[Failpoint]) -> anyhow::Result<()> {
        let draft = self.0.with_extension("draft");
        std::fs::write(&draft, words(on)).with_context(|| format!("cannot write {}", draft.display()))?;
        std::fs::rename(&draft, &self.0).with_context(|| format!("cannot write {}", self.0.display()))
    }

    /// Waits until the node has acknowledged exactly these faults.
    pub(crate) async fn acknowledged(&self, on: &[Failpoint]) -> anyhow::Result<()> {
        let mut seen = self.0.clone().into_os_string();
        seen.push(".seen");
        let wanted = words(on);
        wait_until("the node has acknowledged the failpoints", limits::SPREAD_TIMEOUT, async || {
            let acknowledged =
                std::fs::read_to_string(&seen).context("failed to read the acknowledgement file")?;
            ensure!(acknowledged == wanted, "node acknowledged {acknowledged:?}, expected {wanted:?}");
            Ok(())
        })
        .await
    }
}

fn words(on: &[Failpoint]) -> String {
    on.iter().map(|switch| switch.word()).collect::<Vec<_>>().join(" ")
}
