//! Decodes the body of an HTTP request, and refuses a body that cannot be decoded without loss.

use std::fmt::Display;

use axum::response::{IntoResponse, Response};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, StatusCode,
    header::{CONTENT_ENCODING, CONTENT_TYPE},
    request::Parts,
};
use rollcall_router::{Failure, Outcome, Reason};

use crate::{
    api::sekiro::{
        gunzip::{self, GunzipError},
        parameters::{ParameterError, Parameters},
        text::Charset,
    },
    listener::BodyError,
};

/// The accepted content types.
const ACCEPTED_TYPES: [&str; 2] = ["application/x-www-form-urlencoded", "application/json"];
/// The gzip magic number. A body without it is not decompressed, even if it is labelled as gzip.
const GZIP_MAGIC: [u8; 2] = [0x1f, 0x8b];

/// How a body is encoded.
#[derive(Debug, Clone, Copy)]
pub(super) struct BodyFormat {
    charset: Charset,
    pub(super) is_gzip: bool,
}

impl BodyFormat {
    /// Determines the body format from a request's headers. Returns `None` for methods other than
    /// POST, whose bodies are ignored.
    pub(super) fn of(head: &Parts) -> Result<Option<Self>, Refusal> {
        let header = |name| head.headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
        let content_type = header(CONTENT_TYPE);
        check_content_type(content_type.as_deref(), &head.method)?;
        if head.method != Method::POST {
            return Ok(None);
        }
        let charset = Charset::of(&content_type.unwrap_or_default())
            .map_err(|error| Refusal::invalid(StatusCode::UNSUPPORTED_MEDIA_TYPE, error))?;
        // Reject only the known compression formats that are not supported. Ignore any other value,
        // as Sekiro does, because some callers put their charset into this header.
        let encoding = header(CONTENT_ENCODING).unwrap_or_default().to_ascii_lowercase();
        if matches!(encoding.as_str(), "br" | "compress" | "deflate" | "zstd") {
            let message = format!("the content encoding {encoding} is not supported: use gzip or none");
            return Err(Refusal::invalid(StatusCode::UNSUPPORTED_MEDIA_TYPE, message));
        }
        let is_gzip = matches!(encoding.as_str(), "gzip" | "x-gzip");
        Ok(Some(Self { charset, is_gzip }))
    }

    /// The number of bytes that [`Self::parse`] processes for `body`.
    pub(super) fn cost(self, body: &[u8]) -> usize {
        if self.is_gzip { gunzip::cost(body) } else { body.len() }
    }

    /// Parses a body of at most `limit` bytes after decompression.
    pub(super) fn parse(self, body: &[u8], limit: usize) -> Result<Parameters, Refusal> {
        if self.is_gzip && body.starts_with(&GZIP_MAGIC) {
            return Ok(Parameters::of_body(&gunzip::decompress(body, limit)?, self.charset)?);
        }
        Ok(Parameters::of_body(body, self.charset)?)
    }
}

fn check_content_type(kind: Option<&str>, method: &Method) -> Result<(), Refusal> {
    let is_accepted = match kind {
        Some(kind) => {
            ACCEPTED_TYPES.iter().any(|accepted| kind.trim_start().to_ascii_lowercase().starts_with(accepted))
        }
        None => method != Method::POST,
    };
    if is_accepted {
        return Ok(());
    }
    // Escape the value, because the response is HTML.
    let kind = kind.unwrap_or("null").replace('&', "&amp;").replace('<', "&lt;");
    let body = format!(
        "sekiro framework only support contentType:{} | {}, now is: {kind}",
        ACCEPTED_TYPES[0], ACCEPTED_TYPES[1]
    );
    Err(Refusal {
        body,
        content_type: "text/html; charset=utf-8",
        ..Refusal::invalid(StatusCode::BAD_REQUEST, "")
    })
}

/// The response to a request that cannot be read. Unlike failed calls, it has an HTTP error status.
#[derive(Debug)]
pub(super) struct Refusal {
    status: StatusCode,
    reason: Reason,
    content_type: &'static str,
    body: String,
}

impl Refusal {
    fn new(status: StatusCode, reason: Reason, message: impl Display) -> Self {
        Self { status, reason, content_type: "text/plain; charset=utf-8", body: format!("{message}\n") }
    }

    /// Refuses a malformed request.
    pub(super) fn invalid(status: StatusCode, message: impl Display) -> Self {
        Self::new(status, Reason::InvalidArgument, message)
    }
}

impl From<ParameterError> for Refusal {
    fn from(error: ParameterError) -> Self {
        Self::invalid(StatusCode::BAD_REQUEST, error)
    }
}

impl From<GunzipError> for Refusal {
    fn from(error: GunzipError) -> Self {
        match error {
            GunzipError::TooLarge(_) => {
                Self::new(StatusCode::PAYLOAD_TOO_LARGE, Reason::PayloadTooLarge, error)
            }
            GunzipError::Invalid(_) => Self::invalid(StatusCode::BAD_REQUEST, error),
        }
    }
}

impl From<BodyError> for Refusal {
    fn from(error: BodyError) -> Self {
        let status = match error {
            BodyError::TooLarge { .. } => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::TooSlow => StatusCode::REQUEST_TIMEOUT,
            BodyError::NoCapacity | BodyError::NoMemory => StatusCode::SERVICE_UNAVAILABLE,
            BodyError::Broken(_) => StatusCode::BAD_REQUEST,
        };
        let failure = Failure::from(error);
        Self::new(status, failure.reason, &failure.message)
    }
}

impl From<Refusal> for Box<Response> {
    fn from(refusal: Refusal) -> Self {
        let mut response =
            (refusal.status, [(CONTENT_TYPE, refusal.content_type)], refusal.body).into_response();
        add_failure_headers(response.headers_mut(), refusal.reason, Outcome::NotExecuted);
        Box::new(response)
    }
}

/// Adds the headers that report why a call failed and whether it was executed.
pub(super) fn add_failure_headers(headers: &mut HeaderMap, reason: Reason, outcome: Outcome) {
    for (name, value) in [("rollcall-reason", reason.as_str()), ("rollcall-outcome", outcome.as_str())] {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::sekiro::gunzip::tests::gzip;

    fn read(content_type: &str, encoding: &str, body: &[u8]) -> Result<String, u16> {
        let request =
            http::Request::post("/").header(CONTENT_TYPE, content_type).header(CONTENT_ENCODING, encoding);
        let (head, ()) = request.body(()).unwrap().into_parts();
        let parsed = BodyFormat::of(&head).and_then(|format| format.unwrap().parse(body, 100));
        parsed.map(|parameters| parameters.to_json()).map_err(|refusal| {
            let response = Box::<Response>::from(refusal);
            assert_eq!(response.headers()["rollcall-outcome"], "NOT_EXECUTED");
            response.status().as_u16()
        })
    }

    #[test]
    fn body_is_decoded_per_headers_or_refused() {
        let json = "application/json";
        let expected = Ok(r#"{"a":"中"}"#.to_owned());
        assert_eq!(read("Application/JSON; charset=GBK", "GZIP", &gzip(b"{\"a\":\"\xd6\xd0\"}")), expected);
        assert_eq!(read(json, "UTF-8", "a=中".as_bytes()), expected);
        assert_eq!(read(json, "gzip", "a=中".as_bytes()), expected);
        assert_eq!(read(json, "gzip", &gzip(&[b' '; 101])), Err(413));
        assert_eq!(read(json, "br", b"{}"), Err(415));
        assert_eq!(read("application/json; charset=utf-7", "", b"{}"), Err(415));
        assert_eq!(read(json, "", b"a=\xff"), Err(400));
        assert_eq!(read("text/plain", "", b"{}"), Err(400));
    }
}
