//! Manages the open file limit. Some descriptors are reserved, so that a connection flood can
//! neither stop the node from writing its Raft log nor lock out operators.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    limits::{OPEN_FILES_PREALLOCATED, OPEN_FILES_RESERVED},
    platform::OPEN_FILES_MAX,
};

/// Raises the soft limit on open files to the hard limit. The usual soft limit of 1,024 only exists
/// for programs that use `select`.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    // If this fails, a startup check warns about the low limit.
    let _ = setrlimit(
        Resource::Nofile,
        Rlimit { current: limit.maximum.or(OPEN_FILES_MAX.max(limit.current)), ..limit },
    );
}

/// Makes the kernel allocate its table of descriptors in advance.
///
/// Linux doubles the table on demand and then waits for an RCU grace period, which blocks the worker
/// that accepts a connection for tens of milliseconds. The table never shrinks.
pub(super) fn grow_descriptor_table() {
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    if let Ok(size) = i32::try_from(limit.min(OPEN_FILES_PREALLOCATED)) {
        // After a failure, the table still grows on demand.
        let _ = rustix::io::fcntl_dupfd_cloexec(std::io::stderr(), size - 1);
    }
}

/// The number of open files at which each listener starts closing new connections immediately.
/// `None` means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileShares {
    /// For devices. Leaves the whole reserve free.
    pub(super) devices: Option<u64>,
    /// For callers. Leaves three quarters of the reserve free, so operators can still connect after
    /// devices have reached their limit.
    pub(super) services: Option<u64>,
    /// For peers, probes and metrics. Leaves half of the reserve for the Raft log and snapshots.
    pub(super) inner: Option<u64>,
}

impl FileShares {
    /// Computes the shares from this process's soft limit.
    pub(super) fn of_process() -> Self {
        Self::of(getrlimit(Resource::Nofile).current)
    }

    fn of(limit: Option<u64>) -> Self {
        let reserve = limit.map(|limit| (limit / 4).min(OPEN_FILES_RESERVED)).unwrap_or_default();
        let below = |reserve| limit.map(|limit| limit - reserve);
        Self { devices: below(reserve), services: below(reserve * 3 / 4), inner: below(reserve / 2) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(target_os = "linux")]
    #[test]
    fn descriptor_table_is_allocated_in_advance() {
        grow_descriptor_table();
        let status = std::fs::read_to_string("/proc/self/status").unwrap();
        let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).unwrap();
        let wanted = getrlimit(Resource::Nofile).current.unwrap().min(OPEN_FILES_PREALLOCATED);
        assert!(size.trim().parse::<u64>().unwrap() >= wanted, "the table has {size} entries");
    }

    #[test]
    fn each_listener_leaves_file_descriptors_in_reserve() {
        let shares = |limit| {
            let FileShares { devices, services, inner } = FileShares::of(limit);
            [devices, services, inner]
        };
        assert_eq!(shares(Some(160)), [Some(120), Some(130), Some(140)]);
        assert_eq!(shares(Some(1_048_576)), [Some(1_048_064), Some(1_048_192), Some(1_048_320)]);
        assert_eq!(shares(None), [None; 3]);
    }
}
