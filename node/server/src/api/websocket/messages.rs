//! Converts between device protocol frames and WebSocket messages.

use std::{
    pin::Pin,
    sync::OnceLock,
    task::{Context, Poll, ready},
};

use futures::{Stream, StreamExt};
use rollcall_proto::device::{AttachResponse, CloseCode, GoAway, attach_response::Frame};
use rollcall_router::{IncomingFrame, OutgoingFrame};
use tokio_tungstenite::tungstenite::{
    Error, Message,
    protocol::{CloseFrame, frame::coding::CloseCode as WebSocketCode},
};

use crate::devices::decode_frame;

/// A protocol violation that ends a device's WebSocket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fault {
    code: CloseCode,
    websocket: WebSocketCode,
    message: String,
}

impl Fault {
    /// Returns the `GoAway` frame and the close message that report this fault.
    pub(super) fn last_words(self) -> [Message; 2] {
        let go_away = GoAway { code: self.code.into(), message: self.message.clone(), ..GoAway::default() };
        [of_go_away(go_away), closing(self.websocket, &self.message)]
    }

    fn of(error: &Error) -> Option<Self> {
        let (code, websocket) = match error {
            Error::Capacity(_) => (CloseCode::TooLarge, WebSocketCode::Size),
            Error::Protocol(_) => (CloseCode::ProtocolError, WebSocketCode::Protocol),
            Error::Utf8(_) => return Some(Self::text()),
            _ => return None,
        };
        Some(Self { code, websocket, message: error.to_string() })
    }

    fn text() -> Self {
        let message = "received a text message: frames must be sent as binary messages".to_owned();
        Self { code: CloseCode::ProtocolError, websocket: WebSocketCode::Unsupported, message }
    }
}

/// Encodes a frame as a binary message.
pub(super) fn message(frame: OutgoingFrame) -> Message {
    Message::Binary(frame.into_bytes())
}

pub(super) fn of_go_away(go_away: GoAway) -> Message {
    let frame = AttachResponse { slot: 0, frame: Some(Frame::GoAway(go_away)) };
    message(OutgoingFrame::Other(frame.into()))
}

/// Builds a close message, truncating `text` to the protocol's limit of 123 bytes.
pub(super) fn closing(code: WebSocketCode, text: &str) -> Message {
    let ends = text.char_indices().map(|(start, character)| start + character.len_utf8());
    let end = ends.take_while(|end| *end <= 123).last().unwrap_or_default();
    Message::Close(Some(CloseFrame { code, reason: text[..end].into() }))
}

/// Decodes a stream of WebSocket messages into device frames.
pub(super) struct Requests<'a, S> {
    pub(super) messages: S,
    /// Set when an invalid message ends the stream.
    pub(super) fault: &'a OnceLock<Fault>,
}

impl<S> Requests<'_, S> {
    fn fail(&self, fault: Fault) -> Option<Result<IncomingFrame, &'static str>> {
        // Only the first fault is kept.
        let _ = self.fault.set(fault);
        Some(Err("the device sent an invalid message"))
    }
}

impl<S> Stream for Requests<'_, S>
where
    S: Stream<Item = Result<Message, Error>> + Unpin,
{
    /// An error means that the connection was lost, so the device's sessions remain resumable.
    type Item = Result<IncomingFrame, &'static str>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        loop {
            return Poll::Ready(match ready!(self.messages.poll_next_unpin(cx)) {
                Some(Ok(Message::Binary(frame))) => match decode_frame(frame) {
                    Ok(request) => Some(Ok(request)),
                    Err(error) => self.fail(Fault {
                        code: CloseCode::ProtocolError,
                        websocket: WebSocketCode::Invalid,
                        message: format!("failed to decode a frame: {error}"),
                    }),
                },
                Some(Ok(Message::Text(_))) => self.fail(Fault::text()),
                // tungstenite responds to pings automatically.
                Some(Ok(Message::Ping(_) | Message::Pong(_) | Message::Frame(_))) => continue,
                Some(Ok(Message::Close(close))) if is_final(close.as_ref()) => None,
                Some(Ok(Message::Close(_))) | None => Some(Err("the WebSocket was closed")),
                Some(Err(error)) => match Fault::of(&error) {
                    Some(fault) => self.fail(fault),
                    None => Some(Err("the connection was lost")),
                },
            });
        }
    }
}

/// Returns whether the device closed the connection permanently, because it stopped or its web page
/// was unloaded. Any other close code means that it will reconnect.
fn is_final(close: Option<&CloseFrame>) -> bool {
    close.is_none_or(|close| {
        matches!(close.code, WebSocketCode::Normal | WebSocketCode::Away | WebSocketCode::Status)
    })
}

#[cfg(test)]
mod tests {
    use futures::stream;
    use prost::Message as _;
    use rollcall_proto::device::{AttachRequest, Pong, attach_request};

    use super::*;

    /// Returns the item decoded from a message, and the fault that it causes.
    async fn read(
        message: Result<Message, Error>,
    ) -> (Option<Result<IncomingFrame, &'static str>>, Option<Fault>) {
        let fault = OnceLock::new();
        let mut requests = Requests { messages: stream::iter([message]), fault: &fault };
        let next = requests.next().await;
        (next, fault.into_inner())
    }

    #[tokio::test]
    async fn binary_message_decodes_as_frame() {
        let pong = AttachRequest { slot: 0, frame: Some(attach_request::Frame::Pong(Pong { number: 7 })) };
        let (next, fault) = read(Ok(Message::Binary(pong.encode_to_vec().into()))).await;
        assert_eq!((next, fault), (Some(Ok(pong.into())), None));
    }

    #[tokio::test]
    async fn invalid_message_causes_protocol_error_with_reason() {
        for (message, code, text) in [
            (Message::Text("hello".into()), CloseCode::ProtocolError, "binary"),
            (Message::Binary(vec![7; 9].into()), CloseCode::ProtocolError, "failed to decode a frame"),
        ] {
            let (next, fault) = read(Ok(message)).await;
            let fault = fault.unwrap();
            assert!(
                next.unwrap().is_err() && fault.code == code && fault.message.contains(text),
                "{fault:?}"
            );
        }
    }

    #[tokio::test]
    async fn only_normal_close_codes_end_stream_cleanly() {
        let close = |code: u16| Ok(Message::Close(Some(CloseFrame { code: code.into(), reason: "".into() })));
        for message in [Ok(Message::Close(None)), close(1000), close(1001)] {
            assert_eq!(read(message).await, (None, None));
        }
        for code in [1006, 1011, 4000] {
            let (next, fault) = read(close(code)).await;
            assert!(next.unwrap().is_err() && fault.is_none(), "{code}");
        }
    }

    #[test]
    fn long_close_reason_is_truncated_at_char_boundary() {
        let Message::Close(Some(close)) = closing(WebSocketCode::Protocol, &"ä".repeat(100)) else {
            panic!("expected a close frame")
        };
        assert_eq!(close.reason.len(), 122);
    }
}
