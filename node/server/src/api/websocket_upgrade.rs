//! The server side of the WebSocket handshake (RFC 6455). Browsers cannot set headers on a
//! WebSocket, so a bearer token may be passed as a subprotocol.
//!
//! WebSocket over HTTP/2 (RFC 8441) is not offered. A browser would multiplex the sockets of all
//! its pages on one connection, which is limited to a few streams.
//!
//! tungstenite's handshake would refuse valid requests, such as one with two `Connection` headers.

use axum::{
    body::Body,
    http::{
        HeaderMap, HeaderName, HeaderValue, Method, Request, StatusCode,
        header::{
            CONNECTION, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
            SEC_WEBSOCKET_VERSION, UPGRADE,
        },
    },
    response::{IntoResponse, Response},
};
use base64::{
    Engine,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use rollcall_transport::KEY_REVOKED;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_tungstenite::{
    WebSocketStream,
    tungstenite::protocol::{Role, WebSocketConfig},
};

use crate::{
    access::{AccessDenied, present_token},
    limits::{WEBSOCKET_READ_BYTES, WEBSOCKET_WRITE_BYTES},
};

/// The prefix of the pseudo-subprotocol that carries a token in unpadded URL-safe base64. It is
/// never echoed in the response.
const TOKEN_PREFIX: &str = "rollcall.bearer.";
/// The GUID that the server appends to the client's key (RFC 6455, section 1.3).
const ACCEPT_SUFFIX: &str = "258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// A well-formed handshake.
#[derive(Debug)]
pub(crate) struct Accepted {
    /// The value of `Sec-WebSocket-Accept`.
    accept: HeaderValue,
    /// The negotiated subprotocol, if any.
    subprotocol: Option<&'static str>,
}

/// Why a handshake is invalid.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Refused {
    NoUpgrade,
    Version,
    Key,
    /// The client did not offer this subprotocol.
    Subprotocol(&'static str),
}

/// Validates a handshake, ignoring its subprotocols.
pub(crate) fn accept_any<B>(request: &Request<B>) -> Result<Accepted, Refused> {
    let headers = request.headers();
    let upgrades = names(headers, CONNECTION).any(|name| name.eq_ignore_ascii_case("upgrade"))
        && names(headers, UPGRADE).any(|name| name.eq_ignore_ascii_case("websocket"));
    if request.method() != Method::GET || !upgrades {
        return Err(Refused::NoUpgrade);
    }
    let accept = headers.get(SEC_WEBSOCKET_KEY).and_then(accept_key).ok_or(Refused::Key)?;
    if headers.get(SEC_WEBSOCKET_VERSION).is_none_or(|version| version != "13") {
        return Err(Refused::Version);
    }
    Ok(Accepted { accept, subprotocol: None })
}

/// Validates a handshake that must offer `subprotocol`. A token in the subprotocol list is passed
/// to [`present_token`].
pub(super) fn accept<B>(request: &mut Request<B>, subprotocol: &'static str) -> Result<Accepted, Refused> {
    let accepted = accept_any(request)?;
    let headers = request.headers();
    if !names(headers, SEC_WEBSOCKET_PROTOCOL).any(|name| name == subprotocol) {
        return Err(Refused::Subprotocol(subprotocol));
    }
    let shown = names(headers, SEC_WEBSOCKET_PROTOCOL).find_map(|name| name.strip_prefix(TOKEN_PREFIX));
    if let Some(token) = shown.map(authorization) {
        present_token(request, token);
    }
    Ok(Accepted { subprotocol: Some(subprotocol), ..accepted })
}

/// Iterates over the items of a comma-separated header.
fn names(headers: &HeaderMap, header: HeaderName) -> impl Iterator<Item = &str> {
    let values = headers.get_all(header).into_iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).map(str::trim)
}

fn accept_key(key: &HeaderValue) -> Option<HeaderValue> {
    let digest = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), ACCEPT_SUFFIX.as_bytes()].concat());
    HeaderValue::from_str(&STANDARD.encode(digest)).ok()
}

/// Builds the `authorization` header for an encoded token. A malformed token becomes an empty one,
/// which fails authentication.
fn authorization(encoded: &str) -> HeaderValue {
    let token = URL_SAFE_NO_PAD.decode(encoded).ok();
    let value =
        token.and_then(|token| HeaderValue::from_bytes(&[b"Bearer ".as_slice(), &token].concat()).ok());
    let mut value = value.unwrap_or(HeaderValue::from_static("Bearer"));
    value.set_sensitive(true);
    value
}

impl Accepted {
    /// Builds the `101 Switching Protocols` response. A `denied` device is upgraded too, and
    /// receives the reason in a frame.
    pub(crate) fn response(self, denied: Option<&AccessDenied>) -> Response {
        let mut response = Response::new(Body::empty());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        response.headers_mut().insert(CONNECTION, HeaderValue::from_static("upgrade"));
        response.headers_mut().insert(UPGRADE, HeaderValue::from_static("websocket"));
        response.headers_mut().insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(subprotocol) = self.subprotocol {
            response.headers_mut().insert(SEC_WEBSOCKET_PROTOCOL, HeaderValue::from_static(subprotocol));
        }
        if denied == Some(&AccessDenied::KeyRevoked) {
            response.headers_mut().insert(KEY_REVOKED, HeaderValue::from_static("true"));
        }
        response
    }
}

impl From<Refused> for Response {
    fn from(refused: Refused) -> Self {
        let (status, why) = match refused {
            Refused::NoUpgrade => (
                StatusCode::UPGRADE_REQUIRED,
                "this endpoint requires a WebSocket upgrade over HTTP/1.1".into(),
            ),
            Refused::Version => {
                (StatusCode::UPGRADE_REQUIRED, "unsupported WebSocket version: use version 13".into())
            }
            Refused::Key => (StatusCode::BAD_REQUEST, "the Sec-WebSocket-Key header is missing".into()),
            Refused::Subprotocol(name) => (
                StatusCode::BAD_REQUEST,
                format!("the WebSocket handshake must offer the subprotocol {name}"),
            ),
        };
        let headers = [(UPGRADE, "websocket"), (SEC_WEBSOCKET_VERSION, "13")];
        (status, headers, format!("{why}\n")).into_response()
    }
}

/// Wraps an upgraded connection in a WebSocket, limiting messages to `message_bytes`.
pub(crate) async fn open<S: AsyncRead + AsyncWrite + Unpin>(
    connection: S,
    message_bytes: usize,
) -> WebSocketStream<S> {
    WebSocketStream::from_raw_socket(connection, Role::Server, Some(config(message_bytes))).await
}

/// Returns the configuration of a WebSocket whose messages are limited to `message_bytes`.
pub(crate) fn config(message_bytes: usize) -> WebSocketConfig {
    WebSocketConfig::default()
        .read_buffer_size(WEBSOCKET_READ_BYTES)
        .write_buffer_size(WEBSOCKET_WRITE_BYTES)
        // Bound the buffer: tungstenite queues a pong for every ping, even if the client never
        // reads.
        .max_write_buffer_size(message_bytes + 2 * WEBSOCKET_WRITE_BYTES)
        .max_message_size(Some(message_bytes))
        .max_frame_size(Some(message_bytes))
}

#[cfg(test)]
mod tests {
    use http::header::AUTHORIZATION;

    use super::*;

    const SUBPROTOCOL: &str = "rollcall.device.v1";

    fn accept(request: &mut Request<()>) -> Result<Accepted, Refused> {
        super::accept(request, SUBPROTOCOL)
    }

    /// Builds a handshake with one header replaced or omitted.
    fn handshake(header: HeaderName, value: &str) -> Request<()> {
        let mut request = Request::get("/v1/attach")
            .header(CONNECTION, "keep-alive, Upgrade")
            .header(UPGRADE, "websocket")
            .header(SEC_WEBSOCKET_VERSION, "13")
            .header(SEC_WEBSOCKET_KEY, "dGhlIHNhbXBsZSBub25jZQ==")
            .header(SEC_WEBSOCKET_PROTOCOL, SUBPROTOCOL)
            .body(())
            .unwrap();
        match value {
            "" => drop(request.headers_mut().remove(header)),
            _ => drop(request.headers_mut().insert(header, value.parse().unwrap())),
        }
        request
    }

    #[test]
    fn accept_key_matches_rfc_example() {
        let accepted = accept(&mut handshake(AUTHORIZATION, "")).unwrap();
        let response = accepted.response(None);
        assert_eq!(response.status(), StatusCode::SWITCHING_PROTOCOLS);
        assert_eq!(response.headers()[SEC_WEBSOCKET_ACCEPT], "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
        assert_eq!(response.headers()[SEC_WEBSOCKET_PROTOCOL], SUBPROTOCOL);
    }

    #[test]
    fn upgrade_may_be_any_item_of_the_connection_headers() {
        assert!(accept(&mut handshake(CONNECTION, "keep-alive,\tUpgrade")).is_ok());
        let mut split = handshake(CONNECTION, "keep-alive");
        split.headers_mut().append(CONNECTION, HeaderValue::from_static("Upgrade"));
        assert!(accept(&mut split).is_ok());
    }

    #[test]
    fn invalid_handshake_is_refused_with_reason() {
        for (header, value, refused) in [
            (CONNECTION, "close", Refused::NoUpgrade),
            (UPGRADE, "h2c", Refused::NoUpgrade),
            (SEC_WEBSOCKET_VERSION, "8", Refused::Version),
            (SEC_WEBSOCKET_KEY, "", Refused::Key),
            (SEC_WEBSOCKET_PROTOCOL, "", Refused::Subprotocol(SUBPROTOCOL)),
            (SEC_WEBSOCKET_PROTOCOL, "rollcall.device.v2", Refused::Subprotocol(SUBPROTOCOL)),
        ] {
            assert_eq!(
                accept(&mut handshake(header.clone(), value)).unwrap_err(),
                refused,
                "{header}: {value}"
            );
        }
    }

    #[test]
    fn token_is_accepted_as_subprotocol() {
        let offered = format!("{SUBPROTOCOL}, {TOKEN_PREFIX}{}", URL_SAFE_NO_PAD.encode("secret?>"));
        let mut request = handshake(SEC_WEBSOCKET_PROTOCOL, &offered);
        let accepted = accept(&mut request).unwrap();
        assert_eq!(request.headers()[AUTHORIZATION], "Bearer secret?>");
        assert!(request.headers()[AUTHORIZATION].is_sensitive());
        assert!(
            !format!("{:?}", accepted.response(None)).contains(TOKEN_PREFIX),
            "response should not echo the token"
        );
    }

    #[test]
    fn header_overrides_subprotocol_and_malformed_token_becomes_empty() {
        let offered = format!("{SUBPROTOCOL}, {TOKEN_PREFIX}*");
        let mut request = handshake(SEC_WEBSOCKET_PROTOCOL, &offered);
        request.headers_mut().insert(AUTHORIZATION, HeaderValue::from_static("Bearer ours"));
        accept(&mut request).unwrap();
        assert_eq!(request.headers()[AUTHORIZATION], "Bearer ours");
        let mut request = handshake(SEC_WEBSOCKET_PROTOCOL, &offered);
        accept(&mut request).unwrap();
        assert_eq!(request.headers()[AUTHORIZATION], "Bearer");
    }

    #[test]
    fn many_subprotocols_take_linear_work() {
        let offer = |count| format!("{}{SUBPROTOCOL}", "other, ".repeat(count));
        crate::scaling::assert_linear("WebSocket handshake", 400, offer, |offer| {
            accept(&mut handshake(SEC_WEBSOCKET_PROTOCOL, offer)).unwrap();
        });
    }
}
