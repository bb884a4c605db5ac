//! Keeps a socket's send queue short, so that the application rather than the kernel's buffer
//! determines what is sent next.

use socket2::SockRef;

use crate::platform;

/// Sets `TCP_NOTSENT_LOWAT`, so that the socket accepts no more data while `bytes` bytes are
/// unsent. Accepted sockets inherit the option from their listener. A failure is only logged: some
/// systems and sandboxes lack the option, and connections work without it.
pub(crate) fn limit_unsent<'a>(socket: impl Into<SockRef<'a>>, bytes: u32) {
    if let Err(error) = platform::set_unsent_limit(&socket.into(), bytes) {
        tracing::debug!(%error, "failed to set TCP_NOTSENT_LOWAT on a socket");
    }
}
