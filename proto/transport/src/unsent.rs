//! Keeps a socket's send queue short, so that the application rather than the kernel's buffer
//! determines what is sent next.

use std::{io, os::fd::AsFd};

/// Sets `TCP_NOTSENT_LOWAT`, so that the socket accepts no more data while `bytes` bytes are
/// unsent. Accepted sockets inherit the option from their listener. Only supported on Linux and
/// Android.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) fn limit_unsent(socket: &impl AsFd, bytes: u32) {
    log(socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes));
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(crate) fn limit_unsent(_socket: &impl AsFd, _bytes: u32) {
    log(Err(io::ErrorKind::Unsupported.into()));
}

/// Logs a failure to set the option. It is not fatal: some sandboxes lack the option, and
/// connections work without it.
fn log(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT on a socket");
    }
}
