//! The differences between Linux and macOS, where nodes run for development only.

use std::io;

use socket2::Socket;

/// Whether Unix sockets can have names outside the file system.
pub(crate) const HAS_ABSTRACT_SOCKETS: bool = cfg!(target_os = "linux");
/// The soft limit on open files to request if the hard limit is infinite. macOS can reject more than
/// its `OPEN_MAX`.
pub(crate) const OPEN_FILES_MAX: Option<u64> = if cfg!(target_os = "macos") { Some(10_240) } else { None };

/// Reads `SO_INCOMING_CPU`.
#[cfg(target_os = "linux")]
pub(crate) fn incoming_cpu(socket: &Socket) -> io::Result<usize> {
    socket.cpu_affinity()
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn incoming_cpu(_socket: &Socket) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Sets `SO_INCOMING_CPU`.
#[cfg(target_os = "linux")]
pub(crate) fn set_incoming_cpu(socket: &Socket, cpu: usize) -> io::Result<()> {
    socket.set_cpu_affinity(cpu)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn set_incoming_cpu(_socket: &Socket, _cpu: usize) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// Returns the size of the machine's memory in bytes.
#[cfg(target_os = "linux")]
pub(crate) fn machine_memory() -> usize {
    let system = rustix::system::sysinfo();
    (system.totalram as usize).saturating_mul(system.mem_unit as usize)
}

/// Assumes the smallest Mac.
#[cfg(not(target_os = "linux"))]
pub(crate) fn machine_memory() -> usize {
    8 << 30
}
