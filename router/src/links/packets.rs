//! The HTTP request and response bodies of a link, each a stream of packets.
//!
//! A packet is one gRPC message. The bodies are implemented by hand because tonic's codec would
//! copy every packet at both ends.

use std::{
    convert::Infallible,
    future::poll_fn,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http_body::{Body as HttpBody, Frame};
use http_body_util::BodyExt;
use rollcall_proto::grpc_messages::{MessageReader, PREFIX_BYTES};
use rollcall_session::Payload;
use tonic::{
    Code, Status,
    body::Body,
    codegen::http::{HeaderMap, HeaderValue},
};

use super::{inbound::InboundLink, lanes::Lane, outbound::OutboundLink};
use crate::{limits, metrics::Traffic};

type NextPart = Poll<Option<Result<Frame<Bytes>, Infallible>>>;

/// The request body of one lane of a link session, sent from origin to holder. Each packet is built when the
/// transport polls for it.
pub(crate) struct CallPackets {
    link: Arc<OutboundLink>,
    session: u64,
    lane: Lane,
    traffic: Traffic,
    /// The part of the current packet that the transport has not taken yet.
    rest: Payload,
}

impl CallPackets {
    pub(crate) fn new(link: Arc<OutboundLink>, session: u64, lane: Lane, traffic: Traffic) -> Self {
        Self { link, session, lane, traffic, rest: Payload::default() }
    }
}

impl HttpBody for CallPackets {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextPart {
        if self.rest.is_empty() {
            let Some(packet) = ready!(self.link.poll_packet(self.session, self.lane, cx)) else {
                return Poll::Ready(None);
            };
            self.traffic.sent.increment(packet.len() - PREFIX_BYTES as u64);
            self.rest = packet;
        }
        Poll::Ready(Some(Ok(Frame::data(self.rest.take(usize::MAX)))))
    }
}

/// The response body, sent from holder to origin: packets followed by the gRPC status. Dropping it
/// closes the link.
pub(crate) struct ReplyPackets {
    link: Arc<InboundLink>,
    lane: Lane,
    /// The part of the current packet that the transport has not taken yet.
    rest: Payload,
    has_ended: bool,
}

impl ReplyPackets {
    pub(crate) fn new(link: Arc<InboundLink>, lane: Lane) -> Self {
        Self { link, lane, rest: Payload::default(), has_ended: false }
    }
}

impl HttpBody for ReplyPackets {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> NextPart {
        if self.has_ended {
            return Poll::Ready(None);
        }
        if self.rest.is_empty() {
            let Some(packet) = ready!(self.link.poll_packet(self.lane, cx)) else {
                self.has_ended = true;
                let status = HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static("0"))]);
                return Poll::Ready(Some(Ok(Frame::trailers(status))));
            };
            self.rest = packet;
        }
        Poll::Ready(Some(Ok(Frame::data(self.rest.take(usize::MAX)))))
    }
}

impl Drop for ReplyPackets {
    fn drop(&mut self) {
        self.link.close();
    }
}

/// Splits the body received from the other end of a link into packets.
pub(crate) struct IncomingPackets {
    body: Body,
    messages: MessageReader,
}

impl IncomingPackets {
    pub(crate) fn new(body: Body) -> Self {
        Self { body, messages: MessageReader::new(limits::LINK_MESSAGE_BYTES) }
    }

    /// Returns the next packet, or `None` if only a part of it has arrived, which shows that a slow link
    /// is making progress. A packet that arrived in a single HTTP/2 frame is not copied.
    ///
    /// # Errors
    /// Returns the reason why the stream ended.
    ///
    /// # Cancel safety
    /// No data is lost if the future is dropped.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, &'static str> {
        const CLOSED: &str = "closed by peer";
        const FAILED: &str = "transport error";
        const INVALID: &str = "invalid or oversized gRPC message";
        if let Some(packet) = self.messages.next_message().map_err(|_| INVALID)? {
            return Ok(Some(packet));
        }
        match self.body.frame().await.ok_or(CLOSED)?.map_err(|_| FAILED)?.into_data() {
            Ok(piece) => self.messages.push(piece),
            Err(trailers) => {
                let status = trailers.trailers_ref().and_then(Status::from_header_map);
                return Err(if status.is_none_or(|it| it.code() == Code::Ok) { CLOSED } else { FAILED });
            }
        }
        self.messages.next_message().map_err(|_| INVALID)
    }
}

/// The response bodies of a link session.
pub(super) struct IncomingLanes {
    /// The lanes that have not ended. The first one is polled first.
    open: Vec<(Lane, IncomingPackets)>,
}

impl IncomingLanes {
    pub(super) fn new(main: IncomingPackets, bulk: IncomingPackets) -> Self {
        Self { open: vec![(Lane::Main, main), (Lane::Bulk, bulk)] }
    }

    /// Returns `true` if a lane has not ended yet.
    pub(super) fn is_open(&self) -> bool {
        !self.open.is_empty()
    }

    /// Like [`IncomingPackets::next`], for whichever lane is ready. Neither lane can starve the other.
    pub(super) async fn next(&mut self) -> (Lane, Result<Option<Bytes>, &'static str>) {
        let (index, packet) = poll_fn(|cx| {
            let mut polled =
                self.open.iter_mut().map(|(_, packets)| pin!(packets.next()).poll(cx)).enumerate();
            let ready = polled.find(|(_, packet)| packet.is_ready());
            ready.map_or(Poll::Pending, |(index, packet)| packet.map(|packet| (index, packet)))
        })
        .await;
        let lane = self.open[index].0;
        if packet.is_err() {
            self.open.remove(index);
        } else {
            self.open[index..].rotate_left(1);
        }
        (lane, packet)
    }
}

/// Strips the gRPC prefix from a packet built by an outbox.
#[cfg(test)]
pub(super) fn message_of(packet: Payload) -> Bytes {
    let mut messages = MessageReader::new(limits::LINK_MESSAGE_BYTES);
    messages.push(packet.into_bytes());
    let message =
        messages.next_message().expect("gRPC prefix should be valid").expect("message should be complete");
    assert!(messages.is_empty(), "unexpected bytes after the message");
    message
}

#[cfg(test)]
mod tests {
    use http_body_util::StreamBody;

    use super::*;

    fn incoming(frames: Vec<Frame<Bytes>>) -> IncomingPackets {
        let frames = futures::stream::iter(frames.into_iter().map(Ok::<_, Infallible>));
        IncomingPackets::new(Body::new(StreamBody::new(frames)))
    }

    fn data(bytes: &'static [u8]) -> Frame<Bytes> {
        Frame::data(Bytes::from_static(bytes))
    }

    fn status(code: &'static str) -> Frame<Bytes> {
        Frame::trailers(HeaderMap::from_iter([(Status::GRPC_STATUS, HeaderValue::from_static(code))]))
    }

    #[tokio::test]
    async fn packets_are_reassembled_across_data_frames() {
        let mut packets =
            incoming(vec![data(b"\0\0\0\0\x03one\0\0"), data(b"\0\0\x03t"), data(b"wo"), status("0")]);
        assert_eq!(packets.next().await, Ok(Some(Bytes::from_static(b"one"))));
        assert_eq!(packets.next().await, Ok(None));
        assert_eq!(packets.next().await, Ok(Some(Bytes::from_static(b"two"))));
        assert_eq!(packets.next().await, Err("closed by peer"));
    }

    #[tokio::test]
    async fn error_status_or_oversized_message_closes_link() {
        assert_eq!(incoming(vec![status("14")]).next().await, Err("transport error"));
        assert_eq!(
            incoming(vec![data(b"\0\0\x40\0\x01")]).next().await,
            Err("invalid or oversized gRPC message")
        );
    }
}
