//! Serialises the results of calls as HTTP/1.1 responses.

use std::{
    fmt::Arguments,
    io::Write,
    time::{SystemTime, UNIX_EPOCH},
};

use bytes::Buf;

use super::CallResult;
use crate::api::{browsers, http::reply_headers};

/// The precomputed output of [`browsers::add_headers`] for a request without `origin`.
const NON_BROWSER_HEADERS: &[u8] =
    b"vary: origin\r\ncache-control: no-store\r\nx-content-type-options: nosniff\r\n\
    content-security-policy: sandbox; default-src 'none'\r\n";

/// Writes the responses of one connection.
#[derive(Default)]
pub(super) struct ResponseWriter {
    /// The buffer for the response head, reused between responses.
    head: Vec<u8>,
    /// The cached value of the `date` header, refreshed once per second.
    date: String,
    /// The Unix time of `date`, in seconds.
    second: u64,
}

impl ResponseWriter {
    /// Serialises a response. If `is_last` is set, it includes `connection: close`.
    pub(super) fn write(&mut self, answer: CallResult, is_last: bool) -> impl Buf {
        self.head.clear();
        let body = match answer {
            Ok(reply) => {
                self.head.extend_from_slice(b"HTTP/1.1 200 OK\r\n");
                reply_headers::each(&reply, |name, value| line(&mut self.head, name, value));
                self.head.extend_from_slice(NON_BROWSER_HEADERS);
                reply.call.reply.payload
            }
            Err(mut response) => {
                browsers::add_headers(response.headers_mut(), None);
                put(&mut self.head, format_args!("HTTP/1.1 {}\r\n", response.status()));
                for (name, value) in response.headers() {
                    for part in [name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"] {
                        self.head.extend_from_slice(part);
                    }
                }
                response.into_body()
            }
        };
        line(&mut self.head, "content-length", format_args!("{}", body.len()));
        self.write_date();
        self.head.extend_from_slice(if is_last { b"connection: close\r\n\r\n" } else { b"\r\n" });
        self.head.as_slice().chain(body)
    }

    fn write_date(&mut self) {
        let now = SystemTime::now();
        let second = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
        if self.date.is_empty() || second != self.second {
            (self.date, self.second) = (httpdate::fmt_http_date(now), second);
        }
        line(&mut self.head, "date", format_args!("{}", self.date));
    }
}

fn line(head: &mut Vec<u8>, name: &str, value: Arguments<'_>) {
    head.extend_from_slice(name.as_bytes());
    head.extend_from_slice(b": ");
    put(head, value);
    head.extend_from_slice(b"\r\n");
}

fn put(head: &mut Vec<u8>, text: Arguments<'_>) {
    // Writing to memory cannot fail.
    let _ = head.write_fmt(text);
}

#[cfg(test)]
mod tests {
    use http::{HeaderMap, HeaderName, HeaderValue};

    use super::*;
    use crate::api::http::reply_headers::tests::reply;

    #[test]
    fn reply_headers_match_http2() {
        let reply = reply("hello", "text/plain", &[("a", "b")]);
        let mut expected = reply_headers::map(&reply);
        browsers::add_headers(&mut expected, None);
        let mut writer = ResponseWriter::default();
        let mut written = writer.write(Ok(reply), true);
        let written = written.copy_to_bytes(written.remaining());
        let mut headers = [httparse::EMPTY_HEADER; 32];
        let mut response = httparse::Response::new(&mut headers);
        let head = response.parse(&written).unwrap().unwrap();
        assert_eq!((response.code, response.version, &written[head..]), (Some(200), Some(1), &b"hello"[..]));
        let headers = response.headers.iter().map(|header| {
            let name = HeaderName::from_bytes(header.name.as_bytes()).unwrap();
            (name, HeaderValue::from_bytes(header.value).unwrap())
        });
        let mut headers: HeaderMap = headers.collect();
        for (name, value) in [("content-length", "5"), ("connection", "close")] {
            assert_eq!(headers.remove(name).unwrap(), value);
        }
        assert!(headers.remove("date").unwrap().to_str().unwrap().ends_with(" GMT"));
        assert_eq!(headers, expected);
    }
}
