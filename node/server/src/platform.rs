//! The differences between Linux and macOS, where nodes run for development only.

/// Whether Unix sockets can have names outside the file system.
pub(crate) const HAS_ABSTRACT_SOCKETS: bool = cfg!(target_os = "linux");
/// The soft limit on open files to request if the hard limit is infinite. macOS can reject more than
/// its `OPEN_MAX`.
pub(crate) const OPEN_FILES_MAX: Option<u64> = if cfg!(target_os = "macos") { Some(10_240) } else { None };
