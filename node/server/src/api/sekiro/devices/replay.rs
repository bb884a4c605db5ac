//! Runs a device's messages through a session without I/O, for fuzz targets and tests.

use bytes::Bytes;
use rollcall_proto::device::{self, AttachResponse, attach_request::Frame, attach_response};
use tokio::time::Instant;
use tokio_tungstenite::tungstenite::Message;

use super::{
    carry::Dialect,
    packets::Packets,
    pages::Pages,
    session::{Effects, Registration, Session, UnknownActions},
};
use crate::api::sekiro::{marks::CallMark, packet::Inbound};

/// Returns the call results that `packets` from a binary-protocol device produce.
pub(in crate::api::sekiro) fn packets(
    packets: impl Iterator<Item = Inbound>,
    most: usize,
) -> Vec<device::Result> {
    replay(Packets { most }, packets, most)
}

/// Returns the call results that the messages `texts` from a WebSocket device produce.
pub(in crate::api::sekiro) fn page<'a>(
    texts: impl Iterator<Item = &'a str>,
    most: usize,
) -> Vec<device::Result> {
    replay(Pages, texts.map(Message::text), most)
}

/// Passes the messages to a session with two calls in flight: call 2 from a Sekiro caller, and call
/// 3 from Rollcall's API.
fn replay<D: Dialect>(
    dialect: D,
    messages: impl Iterator<Item = D::Inbound>,
    most: usize,
) -> Vec<device::Result> {
    let registration = Registration { group: "group".to_owned(), client_id: "client".to_owned() };
    let mut session = Session::new(registration, 2, most, UnknownActions::Undetermined, 1);
    let mut effects = Effects::default();
    let now = Instant::now();
    for (tag, metadata) in [(2, CallMark::new().headers().into_parts().1), (3, Default::default())] {
        let call = device::Call { tag, metadata, token: Bytes::from_static(b"token"), ..Default::default() };
        let frame = Some(attach_response::Frame::Call(Box::new(call)));
        session.frame(AttachResponse { slot: 1, frame }, now, &mut effects);
    }
    for message in messages.map_while(|message| dialect.read(message).ok()).flatten() {
        session.message(message, now, &mut effects);
    }
    let results = effects.frames.into_iter().filter_map(|request| match request.frame {
        Some(Frame::Result(result)) => Some(*result),
        _ => None,
    });
    results.collect()
}
