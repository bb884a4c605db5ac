//! The I/O loop of a device's WebSocket. A single task both reads and writes.

use std::{
    future::poll_fn,
    pin::pin,
    sync::OnceLock,
    task::{Context, Poll, ready},
};

use futures::{StreamExt, stream};
use parking_lot::Mutex;
use rollcall_proto::device::{CloseCode, GoAway};
use rollcall_transport::when_woken;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio_tungstenite::tungstenite::{Error, Message, protocol::frame::coding::CloseCode as WebSocketCode};

use super::{
    messages::{Requests, closing, message, of_go_away},
    wire::Wire,
};
use crate::{
    access::AccessDenied,
    devices::{DeviceFrames, DeviceReader},
};

/// An open WebSocket. The lock lets the two halves of its task share it, and is never contended.
pub(super) struct Socket<S>(Box<Mutex<Wire<S>>>);

impl<S: AsyncRead + AsyncWrite + Unpin> Socket<S> {
    /// Wraps an upgraded connection, limiting messages to `message_bytes`.
    pub(super) fn new(connection: S, message_bytes: usize) -> Self {
        Self(Box::new(Mutex::new(Wire::new(connection, message_bytes))))
    }

    /// Transfers frames in both directions until either side closes the connection.
    pub(super) async fn carry(self, reader: DeviceReader, mut frames: DeviceFrames) {
        let fault = OnceLock::new();
        {
            let messages = stream::poll_fn(|cx| self.0.lock().poll_read(cx));
            let reading = pin!(reader.read(Requests { messages, fault: &fault }));
            let mut writing = poll_fn(|cx| poll_write(&mut self.0.lock(), &mut frames, cx));
            let written = tokio::select! {
                biased;
                written = &mut writing => written,
                // Keep writing: the final frames carry the reason for closing.
                () = when_woken(reading) => writing.await,
            };
            if let Err(error) = written {
                tracing::debug!(%error, "failed to write to a device's WebSocket");
            }
        }
        drop(frames);
        let last = match fault.into_inner() {
            Some(fault) => fault.last_words().into(),
            None => vec![closing(WebSocketCode::Normal, "")],
        };
        // Boxed, so that it does not enlarge the task of every idle device.
        Box::pin(self.close(last)).await;
    }

    /// Sends the reason for an access denial, and closes the WebSocket.
    pub(super) async fn refuse(self, denied: AccessDenied) {
        let go_away = GoAway::from(denied);
        let close = closing(WebSocketCode::Normal, &go_away.message);
        self.close(vec![of_go_away(go_away), close]).await;
    }

    /// Sends `last`, and shuts the connection down gracefully, so that the device can read all pending data.
    async fn close(self, last: Vec<Message>) {
        let mut wire = self.0.into_inner();
        for message in last {
            // This fails if the device has already closed the WebSocket. The response to that is still flushed.
            let _ = poll_fn(|cx| Poll::Ready(wire.feed(message.clone(), cx))).await;
            let _ = poll_fn(|cx| wire.poll_flush(cx)).await;
        }
        let _ = wire.connection.shutdown().await;
    }
}

/// Writes `frames` until the stream ends. Frames that are ready together share one write.
fn poll_write<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    frames: &mut DeviceFrames,
    cx: &mut Context<'_>,
) -> Poll<Result<(), Error>> {
    loop {
        ready!(wire.poll_ready(cx))?;
        match frames.poll_next_unpin(cx) {
            Poll::Ready(Some(Ok(frame))) => wire.feed(message(frame), cx)?,
            Poll::Ready(Some(Err(_)) | None) => return Poll::Ready(Ok(())),
            Poll::Pending => {
                ready!(wire.poll_send(cx))?;
                return Poll::Pending;
            }
        }
    }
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
