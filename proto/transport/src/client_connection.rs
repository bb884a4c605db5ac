//! The client side of an HTTP/2 connection, which counts as established only after the server's
//! first frame.
//!
//! hyper sends requests as soon as the socket is connected. If the server then hangs, or expects
//! TLS on a plaintext connection, the outcome of those requests is unknown. This module therefore
//! sends the preface itself and waits for the server's SETTINGS frame, as grpc-go does. It then
//! hides that exchange from hyper by skipping hyper's preface and replaying the received bytes.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll},
};

use bytes::{Buf, Bytes};
use hyper_util::client::legacy::connect::{Connected, Connection as HttpConnection};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};

use crate::{Connection, network::NetworkLoss};

/// The client's connection preface: RFC 9113, section 3.4.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// The size of an HTTP/2 frame header: length, type, flags and stream id.
const HEAD_BYTES: usize = 9;
/// The type of the server's first frame, SETTINGS.
const SETTINGS: u8 = 4;
/// The first bytes of a TLS alert: its content type and the major version.
const TLS_ALERT: [u8; 2] = [21, 3];

/// An established connection to a server.
#[derive(Debug)]
pub struct ClientConnection {
    connection: Connection,
    /// The number of preface bytes to drop from hyper's writes, because they were already sent.
    sent: usize,
    /// Bytes received from the server that hyper has not read yet.
    received: Bytes,
    loss: Option<NetworkLoss>,
}

impl ClientConnection {
    /// Wraps `connection` without waiting for the server.
    pub(crate) fn without_waiting(connection: Connection) -> Self {
        Self { connection, sent: 0, received: Bytes::new(), loss: None }
    }

    /// Makes the connection fail when its simulated network is lost.
    pub(crate) fn until(self, loss: Option<NetworkLoss>) -> Self {
        Self { loss, ..self }
    }

    /// Sends the preface and waits for the server's first frame.
    ///
    /// # Errors
    ///
    /// Fails if the server closes the connection or does not respond with HTTP/2.
    pub(crate) async fn after_first_frame(mut connection: Connection) -> io::Result<Self> {
        connection.write_all(PREFACE).await?;
        connection.flush().await?;
        let (mut head, mut length) = ([0; HEAD_BYTES], 0);
        while length < HEAD_BYTES && !head[..length].starts_with(&TLS_ALERT) {
            match connection.read(&mut head[length..]).await? {
                0 => break,
                more => length += more,
            }
        }
        match &head[..length] {
            [_, _, _, SETTINGS, _, _, _, _, _] => {
                let received = Bytes::copy_from_slice(&head);
                Ok(Self { connection, sent: PREFACE.len(), received, loss: None })
            }
            other => Err(io::Error::new(io::ErrorKind::InvalidData, problem(other))),
        }
    }
}

/// Diagnoses a response that is not an HTTP/2 SETTINGS frame.
fn problem(received: &[u8]) -> &'static str {
    match received {
        [] => {
            "the server closed the connection without responding; if it uses TLS, its address needs https://"
        }
        _ if received.starts_with(&TLS_ALERT) => {
            "the server uses TLS on this port: its address needs https://, not http://"
        }
        _ if received.starts_with(b"HTTP/") => {
            "the server responded with HTTP/1.1 instead of gRPC; if it uses TLS, its address needs https://"
        }
        _ => "the server does not serve gRPC on this port",
    }
}

impl AsyncRead for ClientConnection {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(loss) = &mut self.loss {
            loss.check(cx)?;
        }
        if self.received.is_empty() {
            return Pin::new(&mut self.connection).poll_read(cx, buf);
        }
        let length = self.received.len().min(buf.remaining());
        buf.put_slice(&self.received[..length]);
        self.received.advance(length);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for ClientConnection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        if self.sent == 0 {
            return Pin::new(&mut self.connection).poll_write(cx, buf);
        }
        let skipped = self.sent.min(buf.len());
        self.sent -= skipped;
        Poll::Ready(Ok(skipped))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if self.sent == 0 {
            return Pin::new(&mut self.connection).poll_write_vectored(cx, bufs);
        }
        let first = bufs.iter().find(|buf| !buf.is_empty());
        self.poll_write(cx, first.map_or(&[], |buf| buf))
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

impl HttpConnection for ClientConnection {
    fn connected(&self) -> Connected {
        let connected = Connected::new();
        if self.connection.negotiated_http2() { connected.negotiated_h2() } else { connected }
    }
}
