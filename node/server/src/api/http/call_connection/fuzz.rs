//! The entry point for the fuzz target in `cluster-tests/fuzz`; not a stable API.

use bytes::BytesMut;
use rollcall_transport::{ConnectionBudget, Peer};

use super::head::{Head, Next};
use crate::{
    api::{
        call_query::read_query,
        http::{call_route, metadata::read_headers},
    },
    calls::CallRequest,
    gzip,
    telemetry::traces::{TRACEPARENT, TraceContext},
};

/// Parses the bytes of an HTTP/1.1 connection as pipelined calls. Returns true if one is valid.
///
/// # Panics
/// Panics if the calls depend on how the bytes are split into reads.
pub fn connection(bytes: &[u8]) -> bool {
    let whole = valid_calls(bytes, bytes.len().max(1));
    assert_eq!(whole, valid_calls(bytes, 37), "the calls depend on the size of reads");
    !whole.is_empty()
}

fn valid_calls(bytes: &[u8], read_bytes: usize) -> Vec<CallRequest> {
    let budget = ConnectionBudget::default();
    let peer = Peer { address: None, certificate: None, is_encrypted: false, retires_at: None, budget };
    let mut head = Head::new(peer);
    let mut received = BytesMut::new();
    let mut calls = Vec::new();
    for piece in bytes.chunks(read_bytes) {
        received.extend_from_slice(piece);
        loop {
            let payload = match head.next(&mut received) {
                Next::Call(payload) => payload,
                Next::Part => break,
                Next::Other => return calls,
            };
            calls.extend(parse(&head).map(|call| CallRequest { payload, ..call }));
        }
    }
    calls
}

fn parse(Head { request, .. }: &Head) -> Option<CallRequest> {
    let headers = request.headers();
    let _ = call_route::names(request.uri());
    let _ = gzip::is_accepted(headers);
    let _ = headers.get(TRACEPARENT).and_then(|value| TraceContext::parse(value.to_str().ok()?));
    let mut call = CallRequest { headers: read_headers(headers).ok()?, ..CallRequest::default() };
    read_query(request.uri().query().unwrap_or_default(), &mut call).ok()?;
    Some(call)
}
