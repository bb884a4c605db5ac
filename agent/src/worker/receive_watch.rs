//! Shows both ends that a connection is alive while a large frame arrives slowly.
//!
//! At 32 kbit/s, one chunk takes 16 s, and the node's pings wait behind it. HTTP/2 reports nothing
//! until a frame is complete, so this module observes the socket.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::Instant,
};

use crate::{limits, outbox::Outbox};

/// A socket that calls [`Outbox::report_receiving`] while bytes keep arriving.
pub(super) struct ReceiveWatch<S> {
    socket: S,
    outbox: Arc<Outbox>,
    /// The bytes that have arrived since the last report.
    unreported: usize,
}

impl<S> ReceiveWatch<S> {
    pub(super) fn new(socket: S, outbox: Arc<Outbox>) -> Self {
        Self { socket, outbox, unreported: 0 }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReceiveWatch<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(cx, buf))?;
        self.unreported += buf.filled().len() - before;
        if self.unreported >= limits::RECEIVING_BYTES {
            self.unreported = 0;
            self.outbox.report_receiving(Instant::now());
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReceiveWatch<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
