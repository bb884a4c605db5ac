//! A small file system that a test can fill.

use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::Context;

/// A tmpfs of a few MiB, unmounted on drop.
#[derive(Debug)]
pub struct SmallDisk {
    path: PathBuf,
}

impl SmallDisk {
    /// Creates `path` and mounts a tmpfs on it. Returns `None` if mounting is not permitted.
    pub fn mount(path: &Path, mebibytes: u32) -> anyhow::Result<Option<Self>> {
        fs::create_dir_all(path)?;
        let size = format!("size={mebibytes}m");
        let mounted =
            Command::new("mount").args(["-t", "tmpfs", "-o", &size, "rollcall-test"]).arg(path).output();
        let permitted = mounted.is_ok_and(|output| output.status.success());
        Ok(permitted.then(|| Self { path: path.to_owned() }))
    }

    /// Fills all remaining space with a ballast file.
    pub fn fill(&self) -> anyhow::Result<()> {
        let mut ballast = fs::File::create(self.ballast()).context("failed to create the ballast file")?;
        for piece in [vec![0; 64 * 1024], vec![0; 1]] {
            while ballast.write_all(&piece).is_ok() {}
        }
        Ok(())
    }

    /// Removes the ballast file.
    pub fn remove_ballast(&self) -> anyhow::Result<()> {
        fs::remove_file(self.ballast()).context("failed to remove the ballast file")
    }

    fn ballast(&self) -> PathBuf {
        self.path.join("ballast")
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.path).status();
    }
}
