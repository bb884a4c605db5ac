//! The I/O loop of a device's WebSocket. A single task both reads and writes.

use std::{pin::pin, sync::OnceLock};

use futures::{
    FutureExt, Sink, SinkExt, StreamExt,
    stream::{SplitSink, SplitStream},
};
use rollcall_proto::device::{CloseCode, GoAway};
use rollcall_router::OutgoingFrame;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::{Error, Message, protocol::frame::coding::CloseCode as WebSocketCode},
};

use super::messages::{Requests, closing, message, of_go_away};
use crate::{
    access::AccessDenied,
    api::websocket_upgrade,
    devices::{DeviceFrames, DeviceReader},
};

/// An open WebSocket.
pub(super) struct Socket<S>(WebSocketStream<S>);

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Wraps an upgraded connection, limiting messages to `message_bytes`.
    pub(super) async fn new(connection: S, message_bytes: usize) -> Self {
        Self(websocket_upgrade::open(connection, message_bytes).await)
    }

    /// Transfers frames in both directions until either side closes the connection.
    pub(super) fn carry(
        self,
        reader: DeviceReader,
        frames: DeviceFrames,
    ) -> impl Future<Output = ()> + use<S> {
        let (sink, messages) = self.0.split();
        carry(sink, messages, reader, frames)
    }

    /// Sends the reason for an access denial, and closes the WebSocket.
    pub(super) async fn refuse(mut self, denied: AccessDenied) {
        let go_away = GoAway::from(denied);
        let close = closing(WebSocketCode::Normal, &go_away.message);
        for message in [of_go_away(go_away), close] {
            let _ = self.0.send(message).await;
        }
        self.shut_down().await;
    }

    /// Shuts the connection down gracefully, so that the device can read all pending data.
    async fn shut_down(mut self) {
        let _ = self.0.get_mut().shutdown().await;
    }
}

async fn carry<S: AsyncRead + AsyncWrite + Unpin>(
    mut sink: SplitSink<WebSocketStream<S>, Message>,
    mut messages: SplitStream<WebSocketStream<S>>,
    reader: DeviceReader,
    frames: DeviceFrames,
) {
    let fault = OnceLock::new();
    {
        let mut writing = pin!(write(&mut sink, frames));
        let reading = reader.read(Requests { messages: &mut messages, fault: &fault });
        let written = tokio::select! {
            biased;
            written = &mut writing => written,
            // Keep writing: the final frames carry the reason for closing.
            () = reading => writing.await,
        };
        if let Err(error) = written {
            tracing::debug!(%error, "failed to write to a device's WebSocket");
        }
    }
    let [last, close] = match fault.into_inner() {
        Some(fault) => fault.last_words().map(Some),
        None => [None, Some(closing(WebSocketCode::Normal, ""))],
    };
    for message in last.into_iter().chain(close) {
        // Sending fails if the device has already closed the WebSocket.
        let _ = sink.send(message).await;
    }
    // Flush the queued response to a close that the device initiated.
    let _ = sink.flush().await;
    if let Ok(socket) = sink.reunite(messages) {
        Socket(socket).shut_down().await;
    }
}

/// Writes `frames` to the socket until the stream ends.
async fn write(
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
    mut frames: DeviceFrames,
) -> Result<(), Error> {
    let encode = |frame: Result<OutgoingFrame, AccessDenied>| frame.ok().map(message);
    while let Some(message) = frames.next().await.and_then(encode) {
        sink.feed(message).await?;
        // Batch all ready frames into one flush.
        while let Some(next) = frames.next().now_or_never() {
            let Some(message) = next.and_then(encode) else { return sink.flush().await };
            sink.feed(message).await?;
        }
        sink.flush().await?;
    }
    Ok(())
}

impl From<AccessDenied> for GoAway {
    fn from(denied: AccessDenied) -> Self {
        let (code, pause) = match denied {
            AccessDenied::Unauthenticated
            | AccessDenied::KeyRevoked
            | AccessDenied::CredentialEnded(_)
            | AccessDenied::DeviceCredentialEnded(_) => (CloseCode::Unauthenticated, None),
            AccessDenied::NotPermitted | AccessDenied::ForeignPage | AccessDenied::UnknownHost => {
                (CloseCode::Forbidden, None)
            }
            AccessDenied::TooManyConnections | AccessDenied::TooManyAnonymousRequests => {
                (CloseCode::Overloaded, None)
            }
            AccessDenied::IssuerUnavailable | AccessDenied::StaleSession => (CloseCode::Unavailable, None),
            AccessDenied::TooFast(pause) => (CloseCode::Overloaded, pause.try_into().ok()),
        };
        Self { code: code.into(), message: denied.to_string(), reconnect_after: pause, ..Self::default() }
    }
}

#[cfg(test)]
mod tests {
    use tokio_tungstenite::tungstenite::protocol::Role;

    use super::*;
    use crate::limits::WEBSOCKET_WRITE_BYTES;

    #[tokio::test]
    async fn pongs_for_a_client_that_never_reads_are_bounded() {
        const PINGS: usize = 2_000;
        const PING_BYTES: usize = 100;
        let (client, server) = tokio::io::duplex(1_024);
        let mut client = WebSocketStream::from_raw_socket(client, Role::Client, None).await;
        let mut server = websocket_upgrade::open(server, 1_024).await;
        for _ in 0..PINGS {
            client.send(Message::Ping(vec![0; PING_BYTES].into())).await.unwrap();
            assert!(server.next().await.unwrap().unwrap().is_ping());
        }
        let read_pongs =
            client.by_ref().take_while(|message| std::future::ready(matches!(message, Ok(Message::Pong(_)))));
        let (pongs, ()) = tokio::join!(read_pongs.count(), async {
            server.flush().await.unwrap();
            server.send(Message::text("end")).await.unwrap();
        });
        assert!(pongs * PING_BYTES < 3 * WEBSOCKET_WRITE_BYTES, "{pongs} pongs were queued");
    }
}
