//! tungstenite's protocol state on an asynchronous connection.
//!
//! `tokio_tungstenite` would let two tasks share the connection, through wakers and a lock on the heap. Reaching
//! those costs more than the protocol itself if a node has thousands of connections.

use std::{
    io::{self, Read, Write},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{Role, WebSocketContext},
};

use crate::{api::websocket_upgrade, limits::DEVICE_SOCKET_READ_BYTES};

/// The server's end of a WebSocket. One task must both read and write it, because reading may send a pong.
pub(super) struct Wire<S> {
    pub(super) connection: S,
    protocol: WebSocketContext,
    output: Output,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Flushed,
    Buffered,
    /// The connection has refused a write, so no message is taken until the buffer is empty.
    Blocked,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Wire<S> {
    /// Wraps an upgraded connection, limiting messages to `message_bytes`.
    pub(super) fn new(connection: S, message_bytes: usize) -> Self {
        let config = websocket_upgrade::config(message_bytes).read_buffer_size(DEVICE_SOCKET_READ_BYTES);
        Self {
            connection,
            protocol: WebSocketContext::new(Role::Server, Some(config)),
            output: Output::Flushed,
        }
    }

    /// Polls for the next message. Returns `None` once the WebSocket has been closed.
    pub(super) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Message, Error>>> {
        polled(self.protocol.read(&mut NonBlocking(&mut self.connection, cx))).map(|read| match read {
            Err(Error::AlreadyClosed | Error::ConnectionClosed) => None,
            read => Some(read),
        })
    }

    /// Resolves when [`Self::feed`] may be called.
    pub(super) fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if self.output == Output::Blocked { self.poll_flush(cx) } else { Poll::Ready(Ok(())) }
    }

    /// Buffers `message`, and starts to send the buffer if it is full.
    pub(super) fn feed(&mut self, message: Message, cx: &mut Context<'_>) -> Result<(), Error> {
        let written = polled(self.protocol.write(&mut NonBlocking(&mut self.connection, cx), message))?;
        self.output = if written.is_ready() { Output::Buffered } else { Output::Blocked };
        Ok(())
    }

    /// Sends the messages that were fed, if there are any.
    pub(super) fn poll_send(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        if self.output == Output::Flushed { Poll::Ready(Ok(())) } else { self.poll_flush(cx) }
    }

    /// Sends all output, including tungstenite's own responses.
    pub(super) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.output = Output::Blocked;
        ready!(polled(self.protocol.flush(&mut NonBlocking(&mut self.connection, cx))))?;
        self.output = Output::Flushed;
        Poll::Ready(Ok(()))
    }
}

fn polled<T>(result: Result<T, Error>) -> Poll<Result<T, Error>> {
    match result {
        Err(Error::Io(error)) if error.kind() == io::ErrorKind::WouldBlock => Poll::Pending,
        result => Poll::Ready(result),
    }
}

/// A connection that reports `Pending` as `WouldBlock`.
struct NonBlocking<'a, 'b, S>(&'a mut S, &'a mut Context<'b>);

fn would_block<T>(polled: Poll<io::Result<T>>) -> io::Result<T> {
    match polled {
        Poll::Ready(result) => result,
        Poll::Pending => Err(io::ErrorKind::WouldBlock.into()),
    }
}

impl<S: AsyncRead + Unpin> Read for NonBlocking<'_, '_, S> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let mut buffer = ReadBuf::new(buffer);
        would_block(Pin::new(&mut *self.0).poll_read(self.1, &mut buffer))?;
        Ok(buffer.filled().len())
    }
}

impl<S: AsyncWrite + Unpin> Write for NonBlocking<'_, '_, S> {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        would_block(Pin::new(&mut *self.0).poll_write(self.1, data))
    }

    fn flush(&mut self) -> io::Result<()> {
        would_block(Pin::new(&mut *self.0).poll_flush(self.1))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures::{SinkExt, StreamExt};
    use tokio_tungstenite::WebSocketStream;

    use super::*;
    use crate::limits::WEBSOCKET_WRITE_BYTES;

    #[tokio::test]
    async fn pongs_for_a_client_that_never_reads_are_bounded() {
        const PINGS: usize = 2_000;
        const PING_BYTES: usize = 100;
        let (client, server) = tokio::io::duplex(1_024);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let mut server = Wire::new(server, 1_024);
        for _ in 0..PINGS {
            client.send(Message::Ping(vec![0; PING_BYTES].into())).await.unwrap();
            assert!(poll_fn(|cx| server.poll_read(cx)).await.unwrap().unwrap().is_ping());
        }
        let read_pongs =
            client.by_ref().take_while(|message| std::future::ready(matches!(message, Ok(Message::Pong(_)))));
        let (pongs, ()) = tokio::join!(read_pongs.count(), async {
            poll_fn(|cx| server.poll_flush(cx)).await.unwrap();
            poll_fn(|cx| Poll::Ready(server.feed(Message::text("end"), cx))).await.unwrap();
            poll_fn(|cx| server.poll_send(cx)).await.unwrap();
        });
        assert!(pongs * PING_BYTES < 3 * WEBSOCKET_WRITE_BYTES, "{pongs} pongs were queued");
    }

    #[tokio::test]
    async fn no_message_is_taken_while_the_client_is_behind() {
        let (client, server) = tokio::io::duplex(1_024);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let mut server = Wire::new(server, 100_000);
        let message = Message::binary(vec![7; 50_000]);
        poll_fn(|cx| Poll::Ready(server.feed(message.clone(), cx))).await.unwrap();
        let mut ready = poll_fn(|cx| server.poll_ready(cx));
        assert!(futures::poll!(&mut ready).is_pending());
        let (received, ready) = tokio::join!(client.next(), ready);
        assert!(received.unwrap().unwrap() == message && ready.is_ok());
    }
}
