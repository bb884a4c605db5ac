//! The HTTP client for webhooks.

use std::time::{Duration, SystemTime};

use bytes::Bytes;
use http::{HeaderValue, Request, StatusCode, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use rollcall_registry::clock::{unix_now, wall_clock};
use rollcall_transport::Connector;
use tokio::time::timeout;

use super::targets::Target;
use crate::{
    causes::innermost,
    limits::{WEBHOOK_RESPONSE_BYTES, WEBHOOK_TIMEOUT},
};

/// How long to spend draining a response body so that its connection can be reused. After that, a
/// new connection is cheaper than waiting.
const BODY_TIMEOUT: Duration = Duration::from_millis(100);

/// Why a server has not accepted a batch.
#[derive(Debug)]
pub(super) struct Rejection {
    /// A description for the log.
    pub(super) problem: String,
    /// The status was 413.
    pub(super) is_too_large: bool,
    /// The response's `Retry-After`.
    pub(super) retry_after: Option<Duration>,
}

impl From<String> for Rejection {
    fn from(problem: String) -> Self {
        Self { problem, is_too_large: false, retry_after: None }
    }
}

/// Sends signed batches. Cheap to clone.
///
/// It connects only to the server in the URL: it uses no proxy and follows no redirects.
#[derive(Clone)]
pub(super) struct WebhookSender {
    client: Client<Connector, Full<Bytes>>,
}

impl WebhookSender {
    /// Creates a sender that trusts the system's CAs.
    pub(super) fn new() -> Self {
        Self { client: Client::builder(TokioExecutor::new()).build(Connector::system().for_web()) }
    }

    /// Posts a batch. `id` must stay the same across retries.
    ///
    /// # Errors
    /// Fails unless a 2xx status arrives in time. The response body is ignored.
    pub(super) async fn send(&self, target: &Target, id: &str, body: Bytes) -> Result<(), Rejection> {
        let time = unix_now().0 / 1_000;
        let mut request = Request::post(target.url.uri().clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, concat!("rollcall/", env!("CARGO_PKG_VERSION")))
            .header("webhook-id", id)
            .header("webhook-timestamp", time)
            .header("webhook-signature", target.secrets.sign(id, time, &body));
        if let Some(authorization) = &target.authorization {
            request = request.header(header::AUTHORIZATION, authorization);
        }
        let request = request.body(Full::new(body)).map_err(|error| error.to_string())?;
        let response = timeout(WEBHOOK_TIMEOUT, self.client.request(request)).await;
        let response =
            response.map_err(|_| "the request timed out".to_owned())?.map_err(|error| innermost(&error))?;
        let (head, body) = response.into_parts();
        let _ = timeout(BODY_TIMEOUT, Limited::new(body, WEBHOOK_RESPONSE_BYTES).collect()).await;
        let problem = match head.status {
            status if status.is_success() => return Ok(()),
            status if status.is_redirection() => {
                format!("the server responded with {status}, and redirects are not followed")
            }
            status => format!("the server responded with {status}"),
        };
        let retry_after =
            head.headers.get(header::RETRY_AFTER).and_then(|value| retry_after(value, wall_clock()));
        Err(Rejection { problem, is_too_large: head.status == StatusCode::PAYLOAD_TOO_LARGE, retry_after })
    }
}

/// Parses `Retry-After`: seconds, or an HTTP date.
fn retry_after(value: &HeaderValue, now: SystemTime) -> Option<Duration> {
    let text = value.to_str().ok()?.trim();
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        return Some(Duration::from_secs(text.parse().unwrap_or(u64::MAX)));
    }
    httpdate::parse_http_date(text).ok()?.duration_since(now).ok()
}

#[cfg(test)]
mod tests {
    use std::{net::Ipv4Addr, sync::Arc};

    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;
    use crate::{config::WebhookUrl, webhook::signature::Secrets};

    /// Posts to a server that sends `head`, announces a body, and never sends it.
    async fn post(head: &str) -> Result<(), Rejection> {
        let listener =
            TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("failed to bind the listener");
        let target = Target {
            url: WebhookUrl::parse(&format!(
                "http://{}",
                listener.local_addr().expect("listener should have a local address")
            ))
            .expect("a URL"),
            secrets: Arc::new(
                Secrets::read(b"MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").expect("secret should be valid"),
            ),
            authorization: None,
        };
        let server = async {
            let (mut stream, _) = listener.accept().await.expect("failed to accept the connection");
            stream.read_u8().await.expect("failed to read the request");
            stream
                .write_all(format!("HTTP/1.1 {head}\r\ncontent-length: 9\r\n\r\n").as_bytes())
                .await
                .expect("failed to write the response");
            stream
        };
        let sender = WebhookSender::new();
        tokio::join!(sender.send(&target, "id", Bytes::new()), server).0
    }

    #[tokio::test]
    async fn response_is_classified_without_reading_body() {
        post("200 OK").await.expect("status 200 should count as delivered");
        assert!(post("413 Content Too Large").await.is_err_and(|rejection| rejection.is_too_large));
        let busy = post("429 Too Many Requests\r\nretry-after: 5")
            .await
            .expect_err("status 429 should count as a rejection");
        assert_eq!((busy.is_too_large, busy.retry_after), (false, Some(Duration::from_secs(5))));
    }

    #[test]
    fn retry_after_accepts_seconds_or_date() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60);
        for (text, seconds) in [
            ("5", Some(5)),
            ("99999999999999999999999", Some(u64::MAX)),
            ("Thu, 01 Jan 1970 00:02:00 GMT", Some(60)),
            ("Thu, 01 Jan 1970 00:00:00 GMT", None),
            ("-1", None),
            ("", None),
        ] {
            assert_eq!(
                retry_after(&HeaderValue::from_static(text), now),
                seconds.map(Duration::from_secs),
                "{text}"
            );
        }
    }
}
