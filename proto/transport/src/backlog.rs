//! Empties the accept backlog of a listener that is about to close.
//!
//! The kernel completes handshakes until the listener closes, and then resets the connections that
//! were not accepted. Their clients have sent a request by then, and cannot tell that it was never
//! read. A socket filter therefore drops new SYN segments first. Those clients retransmit, and are
//! refused before they have sent anything.

use socket2::{SockRef, Socket};
use tokio::net::{TcpListener, TcpStream};

use crate::{limits, platform};

/// Stops `listener` from starting handshakes, and returns the connections in its backlog.
pub(crate) fn take_last(listener: &TcpListener) -> Vec<TcpStream> {
    let listener = SockRef::from(listener);
    if let Err(error) = platform::drop_syn(&listener) {
        tracing::debug!(%error, "failed to stop the handshakes of a closing listener");
    }
    let register = |socket: Socket| {
        socket.set_nonblocking(true)?;
        TcpStream::from_std(socket.into())
    };
    // Ask the kernel, because the runtime may not have noticed the latest connections.
    let sockets = std::iter::from_fn(|| listener.accept().ok()).take(limits::BACKLOG_DRAIN_CONNECTIONS);
    sockets.filter_map(|(socket, _)| register(socket).ok()).collect()
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::{io::ErrorKind, pin::pin, time::Duration};

    use tokio::time::{sleep, timeout};

    use super::*;

    #[tokio::test]
    async fn client_is_either_accepted_or_refused() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let _early = TcpStream::connect(address).await.unwrap();
        sleep(Duration::from_millis(50)).await;
        assert_eq!(take_last(&listener).len(), 1);
        let mut late = pin!(TcpStream::connect(address));
        timeout(Duration::from_millis(50), &mut late).await.unwrap_err();
        drop(listener);
        assert_eq!(late.await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
    }
}
