//! A temporary directory for a test's data and logs, kept only if the test fails.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
};

use anyhow::Context;

use super::reaper;

/// A temporary directory. If it is dropped without [`Scratch::discard`], it is kept and its path is
/// printed.
#[derive(Debug)]
pub struct Scratch {
    path: PathBuf,
    discarded: AtomicBool,
}

impl Scratch {
    /// Creates a directory with the prefix `rollcall-{name}-`.
    pub fn new(name: &str) -> anyhow::Result<Self> {
        let directory = tempfile::Builder::new()
            .prefix(&format!("rollcall-{name}-"))
            .tempdir()
            .context("cannot create a temporary directory")?;
        Ok(Self { path: directory.keep(), discarded: AtomicBool::new(false) })
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Creates a subdirectory and returns its path.
    pub fn directory(&self, name: &str) -> anyhow::Result<PathBuf> {
        let path = self.path.join(name);
        fs::create_dir_all(&path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(path)
    }

    /// Removes the directory. Call this when the test has passed.
    pub fn discard(&self) -> anyhow::Result<()> {
        self.discarded.store(true, Ordering::Relaxed);
        fs::remove_dir_all(&self.path).with_context(|| format!("cannot remove {}", self.path.display()))
    }

    /// Returns whether the directory was removed or is scheduled for removal at exit.
    pub(crate) fn is_discarded(&self) -> bool {
        self.discarded.load(Ordering::Relaxed)
    }

    /// Schedules the directory for removal at process exit, unless [`Scratch::keep`] is called
    /// first.
    pub(crate) fn discard_at_exit(&self) {
        self.discarded.store(true, Ordering::Relaxed);
        reaper::discard(&self.path);
    }

    /// Keeps the directory after a failure, and prints its path.
    pub(crate) fn keep(&self) {
        reaper::keep(&self.path);
        eprintln!("logs and data are kept in {}", self.path.display());
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        if !self.discarded.load(Ordering::Relaxed) {
            self.keep();
        }
    }
}

/// Copies a directory recursively.
pub(crate) fn copy_directory(from: &Path, to: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(to)?;
    for entry in fs::read_dir(from).with_context(|| format!("cannot read {}", from.display()))? {
        let entry = entry?;
        let target = to.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &target)?;
        } else {
            fs::copy(entry.path(), target)?;
        }
    }
    Ok(())
}
