//! The server's side of a TLS handshake.
//!
//! A health check, such as HAProxy's `ssl check`, resets its connection right after its last handshake
//! message. `tokio_rustls` reports that as a failure if it reads once more, or sends session tickets, before
//! it returns. Here, only the client's messages determine the result.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use rustls::ServerConfig;
use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    net::TcpStream,
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

/// Performs the handshake. It succeeds if the client has completed it, even if the client is gone.
pub(crate) async fn accept(config: Arc<ServerConfig>, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
    let acceptor = TlsAcceptor::from(config);
    let unwrapped = {
        let (IgnoringReset(stream), session) = acceptor.accept(IgnoringReset(stream)).await?.into_inner();
        // This is the only way to create a `TlsStream` from an existing session. It performs no I/O.
        acceptor.accept_with(stream, |unused| *unused = session)
    };
    unwrapped.await
}

/// A stream on which a reset ends the input, and discards the output.
struct IgnoringReset(TcpStream);

fn on_reset<T>(polled: Poll<io::Result<T>>, instead: T) -> Poll<io::Result<T>> {
    use io::ErrorKind::{BrokenPipe, ConnectionReset};
    match polled {
        Poll::Ready(Err(error)) if matches!(error.kind(), ConnectionReset | BrokenPipe) => {
            Poll::Ready(Ok(instead))
        }
        other => other,
    }
}

impl AsyncRead for IgnoringReset {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        on_reset(Pin::new(&mut self.0).poll_read(cx, buf), ())
    }
}

impl AsyncWrite for IgnoringReset {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(buf)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        on_reset(Pin::new(&mut self.0).poll_write_vectored(cx, bufs), bufs.iter().map(|buf| buf.len()).sum())
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(cx)
    }
}
