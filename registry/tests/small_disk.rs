//! A small file system that a test can fill.

use std::{fs, io::Write, path::Path, process::Command};

use crate::child_process::report_not_run;

/// An 8 MiB file system, unmounted on drop.
pub(crate) struct SmallDisk(tempfile::TempDir);

impl SmallDisk {
    /// Mounts the file system. If the process lacks permission, reports the test as not run and
    /// returns `None`.
    pub(crate) fn mount() -> Option<Self> {
        let directory = tempfile::tempdir().unwrap();
        let mount = Command::new("mount")
            .args(["-t", "tmpfs", "-o", "size=8m", "rollcall-test"])
            .arg(directory.path())
            .output();
        let is_mounted = mount.is_ok_and(|output| output.status.success());
        if !is_mounted {
            report_not_run("failed to mount a tmpfs");
        }
        is_mounted.then_some(Self(directory))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }

    /// Fills the file system until only `free_pages` are left.
    pub(crate) fn fill(&self, free_pages: usize) {
        let mut ballast = fs::File::create(self.0.path().join("ballast")).unwrap();
        let mut pages = 0;
        while ballast.write_all(&[0; 4096]).is_ok() {
            pages += 1;
        }
        ballast.set_len(4096 * (pages - free_pages) as u64).unwrap();
    }

    pub(crate) fn empty(&self) {
        fs::remove_file(self.0.path().join("ballast")).unwrap();
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(self.0.path()).status();
    }
}
