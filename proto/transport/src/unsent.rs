//! Keeps the queue of a socket short, so that its writer decides what goes out next.

use std::{io, os::fd::AsFd};

/// The socket takes no more while so many bytes are not sent yet; the connections of a listener inherit that. Only Linux is told.
#[cfg(any(target_os = "linux", target_os = "android"))]
pub(crate) fn limit_unsent(socket: &impl AsFd, bytes: u32) {
    log(socket2::SockRef::from(socket).set_tcp_notsent_lowat(bytes));
}

#[cfg(not(any(target_os = "linux", target_os = "android")))]
pub(crate) fn limit_unsent(_socket: &impl AsFd, _bytes: u32) {
    log(Err(io::ErrorKind::Unsupported.into()));
}

/// Some sandboxes lack the option, and connections work without it.
fn log(result: io::Result<()>) {
    if let Err(error) = result {
        tracing::debug!(%error, "the unsent bytes of a socket cannot be limited");
    }
}
