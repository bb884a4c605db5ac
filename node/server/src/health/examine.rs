//! Diagnostics of the node's environment: disk latency and space, open files and DNS.

use std::{
    fs, io,
    io::Write,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use futures::future::join_all;
use rollcall_registry::faults;
use rustix::{
    fs::statvfs,
    process::{Resource, getrlimit},
};
use tokio::{net::lookup_host, time::timeout};

use crate::limits::{EXAMINE_DISK_BUDGET, FSYNC_BYTES, FSYNC_TRIES, NAME_TIMEOUT};

/// Measurements of the file system that holds the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Disk {
    /// The median time of up to [`FSYNC_TRIES`] small synchronous writes.
    pub fsync: Duration,
    pub free_bytes: u64,
    /// The total size of the file system.
    pub bytes: u64,
}

/// The process's file descriptor usage.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct OpenFiles {
    /// The number of open descriptors, including sockets.
    pub open: u64,
    /// The soft limit, or `None` if unlimited.
    pub limit: Option<u64>,
}

/// The result of a DNS lookup.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NameFound {
    /// The `host:port` that was looked up.
    pub name: String,
    /// `None` if the lookup succeeded.
    pub error: Option<String>,
    pub took: Duration,
}

/// Measures the disk by writing and syncing an anonymous temporary file in `directory`.
///
/// # Errors
/// Fails on any I/O error.
pub async fn disk(directory: PathBuf) -> io::Result<Disk> {
    let measured = tokio::task::spawn_blocking(move || measure(&directory)).await;
    measured.unwrap_or_else(|panic| Err(io::Error::other(panic)))
}

fn measure(directory: &Path) -> io::Result<Disk> {
    let mut file = tempfile::tempfile_in(directory)?;
    let mut times = Vec::with_capacity(FSYNC_TRIES);
    while times.len() < FSYNC_TRIES && times.iter().sum::<Duration>() < EXAMINE_DISK_BUDGET {
        let began = Instant::now();
        file.write_all(&[0; FSYNC_BYTES])?;
        faults::before_sync()?;
        file.sync_data()?;
        times.push(began.elapsed());
    }
    times.sort_unstable();
    let space = statvfs(directory)?;
    Ok(Disk {
        fsync: times[times.len() / 2],
        free_bytes: space.f_bavail.saturating_mul(space.f_frsize),
        bytes: space.f_blocks.saturating_mul(space.f_frsize),
    })
}

/// Returns the process's file descriptor usage. The count is 0 on systems other than Linux.
pub fn open_files() -> OpenFiles {
    let open = fs::read_dir("/proc/self/fd").map_or(0, |entries| entries.count() as u64);
    OpenFiles { open, limit: getrlimit(Resource::Nofile).current }
}

/// Resolves the given `host:port` addresses concurrently.
pub async fn names(names: impl IntoIterator<Item = String>) -> Vec<NameFound> {
    join_all(names.into_iter().map(find)).await
}

async fn find(name: String) -> NameFound {
    let began = Instant::now();
    let error = match timeout(NAME_TIMEOUT, lookup_host(&name)).await {
        Err(_) => Some(format!("DNS lookup timed out after {} s", NAME_TIMEOUT.as_secs())),
        Ok(Err(error)) => Some(error.to_string()),
        Ok(Ok(mut found)) => found.next().is_none().then(|| "the name has no addresses".to_owned()),
    };
    NameFound { name, error, took: began.elapsed() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn disk_probe_reports_capacity_and_fsync_time() {
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        let disk = disk(directory.path().to_owned()).await.expect("disk probe should succeed");
        assert!(disk.fsync > Duration::ZERO && disk.free_bytes <= disk.bytes && disk.bytes > 0, "{disk:?}");
        assert_eq!(
            fs::read_dir(directory.path()).expect("failed to list the directory").count(),
            0,
            "disk probe should leave no files behind"
        );
    }

    #[tokio::test]
    async fn unresolvable_name_reports_error() {
        let found = names(["localhost:1".to_owned(), "no-such-name.invalid:1".to_owned()]).await;
        assert_eq!(found[0].error, None);
        assert!(found[1].error.is_some(), "{found:?}");
    }
}
