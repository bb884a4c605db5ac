//! The TCP connection at either end of a tunnel.

use std::{io, net, os::fd::AsFd, time::Duration};

use socket2::{SockRef, TcpKeepalive};
use tokio::{
    io::AsyncWriteExt,
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    runtime::Handle,
    sync::Semaphore,
    time::timeout,
};

use crate::{
    limits::{DELAYED_RESETS, RESET_GRACE},
    unsent::limit_unsent,
};

static DELAYED: Semaphore = Semaphore::const_new(DELAYED_RESETS);

/// A connection that is reset when it is closed before [`Self::finish`]. Its peer then cannot mistake
/// a cut tunnel for the end of the data, even if this process is killed.
///
/// A reset discards unsent bytes, so dropping the socket gives a slow peer up to [`RESET_GRACE`] to
/// take them first. That needs Linux or Android.
#[derive(Debug)]
pub struct TunnelSocket(TcpStream);

impl TunnelSocket {
    /// Configures `socket`, with keepalive probes at the interval `keepalive`.
    ///
    /// # Errors
    /// Fails if a socket option cannot be set.
    pub fn new(socket: TcpStream, keepalive: Duration) -> io::Result<Self> {
        socket.set_zero_linger()?;
        socket.set_nodelay(true)?;
        SockRef::from(&socket)
            .set_tcp_keepalive(&TcpKeepalive::new().with_time(keepalive).with_interval(keepalive))?;
        Ok(Self(socket))
    }

    /// Returns the connection's two directions.
    pub fn split(&mut self) -> (ReadHalf<'_>, WriteHalf<'_>) {
        self.0.split()
    }

    /// Ends the data in `sink`. The connection is then closed normally.
    ///
    /// # Errors
    /// Fails if the connection has been reset.
    pub async fn finish(mut sink: WriteHalf<'_>) -> io::Result<()> {
        sink.shutdown().await?;
        SockRef::from(sink.as_ref()).set_linger(None)
    }
}

impl Drop for TunnelSocket {
    fn drop(&mut self) {
        let (Ok(runtime), Ok(permit)) = (Handle::try_current(), DELAYED.try_acquire()) else { return };
        // The duplicate keeps the connection open, and has no cached readiness.
        let Ok(duplicate) = self.0.as_fd().try_clone_to_owned() else { return };
        runtime.spawn(async move {
            // The socket is now writable only if it has sent everything, or is finished or broken.
            limit_unsent(&duplicate, 1);
            if let Ok(socket) = TcpStream::from_std(net::TcpStream::from(duplicate)) {
                drop(timeout(RESET_GRACE, socket.writable()).await);
            }
            drop(permit);
        });
    }
}
