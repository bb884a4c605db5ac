//! Coalesces the writes of an HTTP/2 connection.
//!
//! h2 writes and flushes every frame with at least 256 bytes of data separately. Without batching,
//! each reply, and each 16 KiB of a large one, would cost a system call, a packet and a client
//! wakeup.
//!
//! With 256 unary calls of 1 kB in flight, batching saves only 1% of a call's instructions, but
//! reduces a node's write system calls from 1.2 to 0.15 per call.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::BATCHED_WRITE_BYTES;

/// A connection that buffers writes until [`Self::poll_send`] is called or the buffer is full.
/// Flushing alone sends nothing. Clones share the connection.
pub(super) struct BatchedWrites<T>(Arc<Mutex<Batch<T>>>);

struct Batch<T> {
    io: T,
    /// Disables buffering. An HTTP/1.1 connection may be upgraded, after which nothing would call
    /// `poll_send`.
    is_http1: Arc<AtomicBool>,
    /// The buffer, of at most [`BATCHED_WRITE_BYTES`]. It is deallocated while the connection is
    /// idle.
    waiting: BytesMut,
    /// The number of bytes written in the current batch.
    written: usize,
    /// The size of the previous batch, used to preallocate the next one.
    expected: usize,
    backlog: Backlog,
    last_bytes: Option<Box<BytesMut>>,
}

/// Whether the socket keeps up. While it does not, nothing more is buffered, because that would only
/// lengthen the queue in front of the next urgent frame.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Backlog {
    None,
    /// The socket refused the latest write.
    Blocked,
    /// The socket accepts writes again, but the batch has not ended.
    Draining,
}

impl<T> Clone for BatchedWrites<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T: AsyncWrite + Unpin> BatchedWrites<T> {
    pub(super) fn new(io: T, is_http1: Arc<AtomicBool>) -> Self {
        Self(Arc::new(Mutex::new(Batch {
            io,
            is_http1,
            waiting: BytesMut::new(),
            written: 0,
            expected: 0,
            backlog: Backlog::None,
            last_bytes: None,
        })))
    }

    /// Returns the connection, without any buffered data, unless a clone still shares it.
    pub(super) fn try_unwrap(self) -> Result<T, Self> {
        Arc::try_unwrap(self.0).map(|batch| batch.into_inner().io).map_err(Self)
    }

    /// Calls `use_io` with the connection.
    pub(super) fn with<R>(&self, use_io: impl FnOnce(&mut T) -> R) -> R {
        use_io(&mut self.0.lock().io)
    }

    /// Makes the shutdown of an HTTP/1.1 connection send `bytes` first.
    pub(super) fn end_with(&self, bytes: &[u8]) {
        let mut batch = self.0.lock();
        batch.last_bytes = Some(Box::new(bytes.into()));
    }

    /// Sends and flushes all buffered data.
    pub(super) fn poll_send(&self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(cx)
    }
}

impl<T: AsyncWrite + Unpin> Batch<T> {
    fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.written == 0 {
            return Poll::Ready(Ok(()));
        }
        while !self.waiting.is_empty() {
            ready!(self.poll_write_waiting(cx, &[]))?;
        }
        ready!(Pin::new(&mut self.io).poll_flush(cx))?;
        self.expected = std::mem::take(&mut self.written).min(BATCHED_WRITE_BYTES);
        self.waiting = BytesMut::new();
        if self.backlog == Backlog::Draining {
            self.backlog = Backlog::None;
        }
        Poll::Ready(Ok(()))
    }

    fn poll_write(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        let bytes: usize = parts.iter().map(|part| part.len()).sum();
        if bytes == 0 {
            return Poll::Ready(Ok(0));
        }
        if self.backlog == Backlog::None && self.waiting.len() + bytes <= BATCHED_WRITE_BYTES {
            if self.waiting.is_empty() {
                self.waiting.reserve(self.expected.max(bytes));
            }
            parts.iter().for_each(|part| self.waiting.extend_from_slice(part));
            self.written += bytes;
            return Poll::Ready(Ok(bytes));
        }
        loop {
            let written = ready!(self.poll_write_waiting(cx, parts))?;
            if written > 0 {
                self.written += written;
                return Poll::Ready(Ok(written));
            }
        }
    }

    /// Writes the buffer followed by `parts` in one vectored write. Returns how many bytes of
    /// `parts` were written.
    fn poll_write_waiting(&mut self, cx: &mut Context<'_>, parts: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        // h2 passes at most two slices: frame headers and data.
        let mut parts = parts.iter().copied().filter(|part| !part.is_empty());
        let mut next = || parts.next().unwrap_or(IoSlice::new(&[]));
        let all = [IoSlice::new(&self.waiting), next(), next()];
        let end = all.iter().rposition(|part| !part.is_empty()).map_or(0, |last| last + 1);
        let Poll::Ready(written) = Pin::new(&mut self.io).poll_write_vectored(cx, &all[..end])? else {
            self.backlog = Backlog::Blocked;
            return Poll::Pending;
        };
        if self.backlog == Backlog::Blocked {
            self.backlog = Backlog::Draining;
        }
        if written == 0 {
            return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
        }
        let own = written.min(self.waiting.len());
        self.waiting.advance(own);
        Poll::Ready(Ok(written - own))
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for BatchedWrites<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().io).poll_read(cx, buf)
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for BatchedWrites<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut batch = self.0.lock();
        match batch.is_http1.load(Relaxed) {
            true => Pin::new(&mut batch.io).poll_write_vectored(cx, parts),
            false => batch.poll_write(cx, parts),
        }
    }

    fn is_write_vectored(&self) -> bool {
        self.0.lock().io.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut batch = self.0.lock();
        match batch.is_http1.load(Relaxed) {
            true => Pin::new(&mut batch.io).poll_flush(cx),
            false => Poll::Ready(Ok(())),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut batch = self.0.lock();
        if let Some(bytes) = batch.last_bytes.take() {
            (batch.written, batch.waiting) = (bytes.len(), *bytes);
        }
        ready!(batch.poll_send(cx))?;
        Pin::new(&mut batch.io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests;
