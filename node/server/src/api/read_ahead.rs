//! A read buffer that exists only while data keeps arriving.
//!
//! Each read by tungstenite is limited to the size of its permanent buffer, which is kept small so
//! that idle connections use little memory. Without read-ahead, a large message would take hundreds
//! of system calls.

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, ready},
};

use bytes::{Buf, BytesMut};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use crate::limits::{DEVICE_SOCKET_READ_BYTES, WEBSOCKET_READ_AHEAD_BYTES};

/// Wraps a connection. After a read has filled its caller's buffer, the next read uses a larger
/// buffer.
pub(crate) struct ReadAhead<S> {
    inner: S,
    /// Bytes that were read ahead. Unallocated while the connection is idle.
    buffer: BytesMut,
    /// Whether the previous read suggests that more data is waiting.
    expects_more: bool,
}

impl<S> ReadAhead<S> {
    pub(crate) fn new(inner: S) -> Self {
        Self { inner, buffer: BytesMut::new(), expects_more: false }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ReadAhead<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { inner, buffer, expects_more } = &mut *self;
        if buffer.is_empty() && !std::mem::take(expects_more) {
            ready!(Pin::new(inner).poll_read(cx, out))?;
            // A few bytes may merely have filled the end of the caller's buffer.
            *expects_more = out.remaining() == 0 && out.filled().len() >= DEVICE_SOCKET_READ_BYTES / 2;
            return Poll::Ready(Ok(()));
        }
        if buffer.is_empty() {
            let mut ahead = BytesMut::with_capacity(WEBSOCKET_READ_AHEAD_BYTES);
            let read = ready!(pin!(inner.read_buf(&mut ahead)).poll(cx))?;
            *expects_more = read >= out.remaining();
            *buffer = ahead;
        }
        let length = buffer.len().min(out.remaining());
        out.put_slice(&buffer[..length]);
        buffer.advance(length);
        if buffer.is_empty() {
            *buffer = BytesMut::new();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ReadAhead<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, data: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, data)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncWriteExt;

    use super::*;

    #[tokio::test]
    async fn large_message_is_read_ahead_intact_and_leaves_no_buffer() {
        let message: Vec<u8> = (0..300_000_u32).map(|number| (number % 251) as u8).collect();
        let (mut writer, reader) = tokio::io::duplex(message.len());
        writer.write_all(&message).await.unwrap();
        let (mut reader, mut received, mut largest) = (ReadAhead::new(reader), Vec::new(), 0);
        while received.len() < message.len() {
            let mut part = [0; 4_096];
            let length = reader.read(&mut part).await.unwrap();
            received.extend_from_slice(&part[..length]);
            largest = largest.max(length + reader.buffer.len());
        }
        assert!(received == message);
        assert_eq!((largest, reader.buffer.capacity()), (WEBSOCKET_READ_AHEAD_BYTES, 0));
    }
}
