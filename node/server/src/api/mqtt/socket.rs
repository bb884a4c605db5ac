//! The byte stream of an MQTT client, over TCP or WebSocket.

use std::{
    io,
    mem::MaybeUninit,
    pin::Pin,
    task::{Context, Poll, ready},
};

use rollcall_transport::Connection;
use tokio::{
    io::{AsyncRead, ReadBuf},
    net::TcpStream,
};
use tokio_util::either::Either;

use super::web_stream::WebStream;
use crate::limits::MQTT_BATCH_BYTES;

pub(super) type Socket = Either<Connection, WebStream<Connection>>;

pub(super) fn tcp(socket: &Socket) -> &TcpStream {
    match socket {
        Either::Left(connection) => connection.tcp(),
        Either::Right(stream) => stream.get_ref().tcp(),
    }
}

/// Reads once into a buffer on the stack, and passes the bytes to `consume`. The end of the stream is
/// an error, because a client that leaves sends DISCONNECT first.
pub(super) fn poll_read<T>(
    socket: &mut (impl AsyncRead + Unpin),
    cx: &mut Context<'_>,
    consume: impl FnOnce(&[u8]) -> T,
) -> Poll<io::Result<T>> {
    let mut bytes = [MaybeUninit::uninit(); MQTT_BATCH_BYTES];
    let mut buffer = ReadBuf::uninit(&mut bytes);
    ready!(Pin::new(socket).poll_read(cx, &mut buffer))?;
    if buffer.filled().is_empty() {
        return Poll::Ready(Err(io::Error::new(
            io::ErrorKind::UnexpectedEof,
            "the client closed the connection",
        )));
    }
    Poll::Ready(Ok(consume(buffer.filled())))
}

/// Returns the size of the largest write for a client that accepts packets of `max_packet_bytes`. A TLS
/// record never spans writes, and a small client must receive a whole record before it can decrypt it.
pub(super) fn max_write_bytes(socket: &Socket, max_packet_bytes: usize) -> usize {
    match socket {
        Either::Left(connection) if connection.peer().is_encrypted => max_packet_bytes,
        Either::Left(_) => usize::MAX,
        Either::Right(_) => max_packet_bytes.saturating_sub(super::web_stream::HEADER_BYTES).max(1),
    }
}
