//! The TCP connection at either end of a tunnel.

use std::{io, time::Duration};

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
    platform,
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

    /// Waits until the peer has taken all bytes, or the connection is broken. Nothing may be written
    /// afterwards. Only Linux and Android support this.
    pub async fn flush(sink: &WriteHalf<'_>) {
        if let Ok(watched) = watch_unsent(sink.as_ref()) {
            drop(watched.writable().await);
        }
    }

    /// Ends the data in `sink`. The connection is then closed normally.
    ///
    /// # Errors
    /// Fails if the connection has been reset.
    pub async fn finish(mut sink: WriteHalf<'_>) -> io::Result<()> {
        // Even a normal close discards unsent bytes if the peer is still writing.
        Self::flush(&sink).await;
        // macOS rejects socket options once both directions have ended.
        SockRef::from(sink.as_ref()).set_linger(None)?;
        sink.shutdown().await
    }
}

impl Drop for TunnelSocket {
    fn drop(&mut self) {
        let (Ok(runtime), Ok(permit)) = (Handle::try_current(), DELAYED.try_acquire()) else { return };
        let Ok(watched) = watch_unsent(&self.0) else { return };
        runtime.spawn(async move {
            drop(timeout(RESET_GRACE, watched.writable()).await);
            drop(permit);
        });
    }
}

/// Returns a duplicate of `socket` that is writable only once it has sent everything, or is finished
/// or broken. The duplicate keeps the connection open, and has no cached readiness.
fn watch_unsent(socket: &TcpStream) -> io::Result<TcpStream> {
    let socket = SockRef::from(socket);
    platform::set_unsent_limit(&socket, 1)?;
    TcpStream::from_std(socket.try_clone()?.into())
}
