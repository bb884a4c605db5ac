//! Parses small calls (up to `SMALL_CALL_BYTES`, including headers) from the bytes of an HTTP/1.1
//! connection.
//!
//! To rule out request smuggling, the parser accepts only unambiguous requests. Anything that two
//! parsers might interpret differently is left to hyper.

use bytes::{Buf, Bytes, BytesMut};
use http::{HeaderName, HeaderValue, Method, Request, Uri, header};
use httparse::Status;
use rollcall_transport::Peer;

use crate::{
    api::{call_query::is_streamed, content_type::is_grpc, http::call_route},
    limits::SMALL_CALL_BYTES,
};

/// The prefix of every call's request line.
const CALL: &[u8] = b"POST /v1/groups/";
/// The maximum number of headers in a small call. Clients typically send about ten.
const MAX_HEADERS: usize = 32;

/// The most recent request head. Most clients repeat the same head, so it is cached and parsed
/// again only when it changes.
pub(super) struct Head {
    /// The raw bytes of the head, or empty if none is cached.
    text: Vec<u8>,
    /// The value of `content-length`.
    body: usize,
    pub(super) request: Request<()>,
}

/// The next item in the receive buffer.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// A complete call, with its payload.
    Call(Bytes),
    /// More data is needed. The buffer is empty or holds the start of what may be a small call.
    Part,
    /// A request that hyper must handle.
    Other,
}

impl Head {
    pub(super) fn new(peer: Peer) -> Self {
        let mut request = Request::new(());
        *request.method_mut() = Method::POST;
        request.extensions_mut().insert(peer);
        Self { text: Vec::new(), body: 0, request }
    }

    /// Removes the next call from `received`. Anything other than a complete call is left in the
    /// buffer.
    pub(super) fn next(&mut self, received: &mut BytesMut) -> Next {
        if received.is_empty() {
            return Next::Part;
        }
        if self.text.is_empty() || !received.starts_with(&self.text) {
            match self.read(received) {
                Some(Status::Complete(())) => {}
                Some(Status::Partial) if received.len() < SMALL_CALL_BYTES => return Next::Part,
                Some(Status::Partial) | None => return Next::Other,
            }
        }
        let whole = self.text.len().saturating_add(self.body);
        if whole > SMALL_CALL_BYTES {
            return Next::Other;
        }
        if received.len() < whole {
            return Next::Part;
        }
        received.advance(self.text.len());
        Next::Call(if self.body == 0 { Bytes::new() } else { received.split_to(self.body).freeze() })
    }

    /// Parses a request head. Returns `None` if hyper must handle the request.
    fn read(&mut self, received: &[u8]) -> Option<Status<()>> {
        let begun = received.len().min(CALL.len());
        if received[..begun] != CALL[..begun] {
            return None;
        }
        let mut headers = [httparse::EMPTY_HEADER; MAX_HEADERS];
        let mut parsed = httparse::Request::new(&mut headers);
        let Status::Complete(length) = parsed.parse(received).ok()? else { return Some(Status::Partial) };
        let uri: Uri = parsed.path?.parse().ok()?;
        if parsed.version != Some(1) || call_route::target(uri.path()).is_none() || is_streamed(uri.query()) {
            return None;
        }
        self.text.clear();
        self.request.headers_mut().clear();
        let mut body = None;
        for header in parsed.headers.iter() {
            let name = HeaderName::from_bytes(header.name.as_bytes()).ok()?;
            if name == header::CONTENT_LENGTH && body.replace(number(header.value)?).is_some()
                || name == header::CONNECTION && !header.value.eq_ignore_ascii_case(b"keep-alive")
                || NOT_PLAIN.contains(&name)
            {
                return None;
            }
            self.request.headers_mut().append(name, HeaderValue::from_bytes(header.value).ok()?);
        }
        if is_grpc(&self.request) {
            return None;
        }
        *self.request.uri_mut() = uri;
        self.body = body.unwrap_or(0);
        self.text.extend_from_slice(&received[..length]);
        Some(Status::Complete(()))
    }
}

/// Headers that exclude a request from the fast path, because they change its framing or, like
/// `origin`, its response.
const NOT_PLAIN: [HeaderName; 4] =
    [header::TRANSFER_ENCODING, header::UPGRADE, header::EXPECT, header::ORIGIN];

/// Parses a number that consists only of digits. `parse` alone would accept a sign.
fn number(text: &[u8]) -> Option<usize> {
    let text = std::str::from_utf8(text).ok()?;
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

#[cfg(test)]
mod tests {
    use std::{pin::pin, sync::Arc};

    use futures::FutureExt;
    use http::{HeaderMap, Response};
    use http_body_util::BodyExt;
    use hyper::{body::Incoming, service::service_fn};
    use hyper_util::{
        rt::{TokioExecutor, TokioIo},
        server::conn::auto::Builder,
    };
    use parking_lot::Mutex;
    use proptest::{prelude::*, sample::select};
    use rollcall_transport::ConnectionBudget;
    use tokio::io::AsyncWriteExt;

    use super::*;

    fn head() -> Head {
        let budget = ConnectionBudget::default();
        Head::new(Peer { address: None, certificate: None, is_encrypted: false, retires_at: None, budget })
    }

    fn call(group: usize, more: &str, body: &str) -> String {
        let length = body.len();
        format!(
            "POST /v1/groups/{group}/actions/echo?a=b HTTP/1.1\r\nHost: a\r\nConnection: Keep-Alive\r\n{more}Content-Length: \
             {length}\r\n\r\n{body}"
        )
    }

    /// Header lines that HTTP implementations are known to interpret differently.
    const ODD_LINES: &[&str] = &[
        "Content-Length: 3",
        "content-length:\t3 ",
        "Content-Length: 03",
        "Content-Length: 4",
        "Content-Length: 3, 3",
        "Content-Length: -3",
        "Content-Length : 3",
        " Content-Length: 3",
        "a: b\rContent-Length: 3",
        "Transfer-Encoding: chunked",
        "Transfer-Encoding: identity",
        "Transfer-Encoding : chunked",
        "Connection: keep-alive",
        "Connection: close",
        "Upgrade: h2c",
        "Expect: 100-continue",
        "Host: ü",
        "",
    ];

    fn odd_request() -> impl Strategy<Value = String> {
        let lines = prop::collection::vec(select(ODD_LINES), 0..4);
        let (end, body) = (select(vec!["\r\n", "\n"]), select(vec!["", "abc", "3\r\nabc\r\n0\r\n\r\n"]));
        (lines, end, body).prop_map(|(lines, end, body)| {
            let headers: String = lines.into_iter().flat_map(|line| [line, end]).collect();
            format!("POST /v1/groups/odd/actions/echo HTTP/1.1{end}{headers}{end}{body}")
        })
    }

    /// Returns the requests that hyper parses from `bytes`.
    fn read_by_hyper(bytes: &[u8]) -> Vec<(Uri, HeaderMap, Bytes)> {
        let requests = Arc::new(Mutex::new(Vec::new()));
        let found = Arc::clone(&requests);
        let service = service_fn(move |request: Request<Incoming>| {
            let found = Arc::clone(&found);
            async move {
                let (head, body) = request.into_parts();
                let body = body.collect().await?.to_bytes();
                found.lock().push((head.uri, head.headers, body));
                Ok::<_, hyper::Error>(Response::new(String::new()))
            }
        });
        let (mut client, server) = tokio::io::duplex(64 * 1024);
        client
            .write_all(bytes)
            .now_or_never()
            .expect("input should fit in the duplex buffer")
            .expect("duplex stream should be open");
        let builder = Builder::new(TokioExecutor::new()).http1_only();
        let mut serving = pin!(builder.serve_connection(TokioIo::new(server), service));
        // hyper yields periodically and finally waits for more input, so poll it a bounded number
        // of times.
        let _ended = (0..100).any(|_| serving.as_mut().now_or_never().is_some());
        std::mem::take(&mut *requests.lock())
    }

    #[test]
    fn headers_do_not_leak_between_requests() {
        let (mut head, mut received) = (head(), BytesMut::new());
        for (kind, body) in [("text/plain", "one"), ("text/plain", "two"), ("text/html", "two"), ("x", "")] {
            received.extend_from_slice(call(7, &format!("Content-TYPE: {kind}\r\n"), body).as_bytes());
            assert_eq!(head.next(&mut received), Next::Call(Bytes::from_static(body.as_bytes())));
            assert_eq!(head.request.uri(), "/v1/groups/7/actions/echo?a=b");
            let headers = head.request.headers();
            assert_eq!(headers["content-type"], kind);
            assert_eq!((headers.len(), headers["host"].as_bytes()), (4, &b"a"[..]));
        }
        assert_eq!(head.next(&mut received), Next::Part);
    }

    #[test]
    fn unusual_or_large_requests_are_left_to_hyper() {
        let long = "x".repeat(SMALL_CALL_BYTES);
        for other in [
            "GET / HTTP/1.1\r\n\r\n",
            "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n",
            "\r\n",
            "POST /v1/groups/a/actions/b/c HTTP/1.1\r\n\r\n",
            "POST /v1/groups/a/actions/b HTTP/1.0\r\n\r\n",
            "POST /v1/groups/a/actions/b HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n",
            "POST /v1/groups/a/actions/b HTTP/1.1\r\nContent-Length: +1\r\n\r\n1",
            "POST /v1/groups/a/actions/b HTTP/1.1\r\nbroken\r\n\r\n",
            &call(1, "Content-Length: 0\r\n", ""),
            &call(1, "Connection: close\r\n", ""),
            &call(1, "Expect: 100-continue\r\n", "a"),
            &call(1, "Origin: https://app.example.com\r\n", "a"),
            &call(1, "Content-Type: application/grpc\r\n", "a"),
            &call(1, "", &long),
            &call(1, "", &long)[..200],
            &call(1, &format!("a: {long}\r\n"), "")[..SMALL_CALL_BYTES],
        ] {
            let mut received = BytesMut::from(other);
            assert_eq!(head().next(&mut received), Next::Other, "{other:.200}");
            assert_eq!(received, other, "no input should be consumed");
        }
    }

    proptest! {
        /// If two parsers disagree, part of one client's request can be mistaken for another
        /// client's request.
        #[test]
        fn parsed_calls_match_hyper(odd in odd_request()) {
            let wire = [call(1, "", "abc"), odd, call(2, "", "")].concat();
            let (mut head, mut received, mut found) = (head(), BytesMut::from(&*wire), Vec::new());
            while let Next::Call(payload) = head.next(&mut received) {
                found.push((head.request.uri().clone(), head.request.headers().clone(), payload));
            }
            prop_assert!(!found.is_empty());
            found.extend(read_by_hyper(&received));
            prop_assert_eq!(found, read_by_hyper(wire.as_bytes()));
        }

        /// Body bytes are never parsed as a call, however the input is split.
        #[test]
        fn pipelined_calls_are_parsed_for_any_chunk_size(sizes in prop::collection::vec(0..3_usize, 1..8), cut in 1..400_usize) {
            let inner = call(99, "", "");
            let bodies: Vec<_> = sizes.iter().map(|size| inner.repeat(*size)).collect();
            let wire: String = bodies.iter().enumerate().map(|(number, body)| call(number, "", body)).collect();
            let (mut head, mut received, mut found) = (head(), BytesMut::new(), Vec::new());
            for part in wire.as_bytes().chunks(cut) {
                received.extend_from_slice(part);
                while let Next::Call(payload) = head.next(&mut received) {
                    let path = format!("/v1/groups/{}/actions/echo", found.len());
                    prop_assert_eq!(head.request.uri().path(), path);
                    found.push(payload);
                }
            }
            prop_assert_eq!(found, bodies);
            prop_assert!(received.is_empty());
        }
    }

    #[test]
    fn pipelined_calls_take_linear_work() {
        let wire = |count| (0..count).map(|number| call(number, "", "abc")).collect::<String>();
        crate::scaling::assert_linear("HTTP/1.1 heads", 30, wire, |wire| {
            let mut head = head();
            let mut received = BytesMut::from(wire.as_str());
            while let Next::Call(_) = head.next(&mut received) {}
            assert!(received.is_empty());
        });
    }
}
