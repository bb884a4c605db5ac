//! Reads request bodies subject to a timeout, a size limit and the connection's memory budget.

use std::time::Duration;

use axum::body::Body;
use bytes::{Bytes, BytesMut};
use http_body::Body as HttpBody;
use http_body_util::BodyExt;
use metrics::counter;
use rollcall_router::{Failure, Reason, memory_refusal};
use rollcall_transport::{ConnectionBudget, OverLimit, PartialRequest};
use thiserror::Error;
use tokio::time::{Instant, timeout_at};

use crate::{
    limits::{IN_FLIGHT_RETRY_AFTER, REQUEST_BYTES_PER_SECOND},
    telemetry::metric_names::{REQUESTS_TOO_SLOW, TOO_HEAVY},
};

/// An error in reading a request body.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(crate) enum BodyError {
    /// The body exceeds the size limit.
    #[error("the request body exceeds the limit of {most} bytes")]
    TooLarge {
        /// The limit in bytes.
        most: usize,
    },
    /// The read timeout expired. Without it, a slow client could hold memory indefinitely.
    #[error("timed out reading the request: it arrived too slowly (see `request_timeout`)")]
    TooSlow,
    /// The connection's memory budget is exhausted.
    #[error(
        "the partially received requests on this connection exceed `connection_bytes`: send fewer \
         large requests concurrently"
    )]
    NoCapacity,
    #[error("the node's memory budget is exhausted")]
    NoMemory,
    /// The client disconnected or violated HTTP.
    #[error("failed to read the request body: {0}")]
    Broken(String),
}

impl From<OverLimit> for BodyError {
    fn from(limit: OverLimit) -> Self {
        if limit == OverLimit::Node {
            return Self::NoMemory;
        }
        counter!(TOO_HEAVY, "what" => "request").increment(1);
        Self::NoCapacity
    }
}

impl From<BodyError> for Failure {
    fn from(error: BodyError) -> Self {
        let reason = match error {
            BodyError::TooLarge { .. } => Reason::PayloadTooLarge,
            BodyError::TooSlow => Reason::Deadline,
            BodyError::NoCapacity => Reason::RateLimited,
            BodyError::NoMemory => return memory_refusal(),
            BodyError::Broken(_) => Reason::InvalidArgument,
        };
        let failure = Self::not_executed(reason, error.to_string());
        if error == BodyError::NoCapacity { failure.retry_after(IN_FLIGHT_RETRY_AFTER) } else { failure }
    }
}

/// A request body that is being received.
pub(crate) struct RequestBody {
    body: Body,
    /// The base timeout of a message. Large messages get additional time.
    timeout: Duration,
    /// Charges the incomplete message to the connection.
    arriving: PartialRequest,
    /// When the current message started to arrive, if it has.
    begun: Option<Instant>,
    /// The number of bytes received for the current message.
    bytes: usize,
    /// A lower bound on the message's size, from `content-length`.
    declared: usize,
}

impl RequestBody {
    pub(crate) fn new(body: Body, timeout: Duration, connection: ConnectionBudget) -> Self {
        Self { body, timeout, arriving: PartialRequest::new(connection), begun: None, bytes: 0, declared: 0 }
    }

    /// Reads the whole body, which may have at most `most` bytes.
    pub(crate) async fn whole(mut self, most: usize) -> Result<Bytes, BodyError> {
        self.read(most).await
    }

    /// Like [`Self::whole`], but the bytes stay charged to the connection until `self` is dropped.
    /// A body that arrives in one chunk is not copied.
    pub(crate) async fn read(&mut self, most: usize) -> Result<Bytes, BodyError> {
        let declared = usize::try_from(self.body.size_hint().lower()).unwrap_or(usize::MAX);
        if declared > most {
            return Err(BodyError::TooLarge { most });
        }
        (self.begun, self.declared) = (Some(Instant::now()), declared);
        let (mut first, mut joined) = (Bytes::new(), BytesMut::new());
        while let Some(part) = self.next(most).await? {
            if first.is_empty() {
                first = part;
                continue;
            }
            if joined.is_empty() {
                joined.reserve(declared.max(first.len() + part.len()));
                joined.extend_from_slice(&first);
            }
            joined.extend_from_slice(&part);
        }
        Ok(if joined.is_empty() { first } else { joined.freeze() })
    }

    /// Returns the next chunk of a message of at most `most` bytes, or `None` at the end of the
    /// body.
    pub(crate) async fn next(&mut self, most: usize) -> Result<Option<Bytes>, BodyError> {
        loop {
            let frame = match self.begun {
                None => self.body.frame().await,
                Some(begun) => {
                    let size_allowance =
                        Duration::from_millis(self.bytes as u64 * 1_000 / REQUEST_BYTES_PER_SECOND);
                    let frame = timeout_at(begun + self.timeout + size_allowance, self.body.frame()).await;
                    frame.map_err(|_elapsed| {
                        counter!(REQUESTS_TOO_SLOW).increment(1);
                        BodyError::TooSlow
                    })?
                }
            };
            let frame = frame.transpose().map_err(|error| BodyError::Broken(error.to_string()))?;
            let Some(frame) = frame else { return Ok(None) };
            // Skip trailers and empty chunks.
            let Some(part) = frame.into_data().ok().filter(|part| !part.is_empty()) else { continue };
            self.keep(self.bytes + part.len())?;
            if self.bytes > most {
                return Err(BodyError::TooLarge { most });
            }
            return Ok(Some(part));
        }
    }

    /// Records that `bytes` of an incomplete message are buffered. A message's timeout starts with
    /// its first byte.
    pub(crate) fn keep(&mut self, bytes: usize) -> Result<(), BodyError> {
        // A decrease means that a message was consumed, so restart the timeout.
        if bytes < self.bytes {
            self.begun = None;
        }
        self.bytes = bytes;
        if bytes > 0 && self.begun.is_none() {
            self.begun = Some(Instant::now());
        }
        Ok(self.arriving.resize(bytes.max(self.declared) as u64)?)
    }
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use futures::{StreamExt, stream};

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// Returns a body that yields one chunk per second and then stalls.
    fn endless(parts: Vec<&'static [u8]>) -> RequestBody {
        let parts = stream::iter(parts).then(async |part| {
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok::<_, Infallible>(Bytes::from_static(part))
        });
        RequestBody::new(
            Body::from_stream(parts.chain(stream::pending())),
            TIMEOUT,
            ConnectionBudget::default(),
        )
    }

    #[tokio::test(start_paused = true)]
    async fn body_is_read_intact_without_copying_single_chunk() {
        let sent = Bytes::from_static(b"hello");
        let whole = |body| RequestBody::new(body, TIMEOUT, ConnectionBudget::default()).whole(5);
        assert_eq!(whole(Body::from(sent.clone())).await.unwrap().as_ptr(), sent.as_ptr());
        assert_eq!(whole(Body::empty()).await, Ok(Bytes::new()));
        let parts = stream::iter([&b"he"[..], b"", b"l", b"lo"].map(Ok::<_, Infallible>));
        assert_eq!(whole(Body::from_stream(parts)).await.unwrap(), sent);
    }

    #[tokio::test(start_paused = true)]
    async fn slow_endless_and_oversized_bodies_are_refused_promptly() {
        let begun = Instant::now();
        assert_eq!(endless(vec![b"a", b"b"]).whole(9).await, Err(BodyError::TooSlow));
        assert_eq!(begun.elapsed(), TIMEOUT);
        assert_eq!(endless(vec![b"abc"; 100]).whole(4).await, Err(BodyError::TooLarge { most: 4 }));
        assert_eq!(
            begun.elapsed(),
            TIMEOUT + Duration::from_secs(2),
            "body should be refused at the second chunk"
        );
        let declared = RequestBody::new(Body::from("hello"), TIMEOUT, ConnectionBudget::default());
        assert_eq!(declared.whole(4).await, Err(BodyError::TooLarge { most: 4 }));
    }

    #[tokio::test(start_paused = true)]
    async fn timeout_restarts_for_each_stream_message() {
        let mut body = endless(vec![b"abc"; 60]);
        // Each chunk holds the end of one message and the start of the next.
        for _ in 0..60 {
            assert!(body.next(9).await.is_ok());
            body.keep(1).unwrap();
        }
        assert_eq!(body.next(9).await, Err(BodyError::TooSlow));
    }

    #[tokio::test]
    async fn body_exceeding_connection_budget_is_refused() {
        let full = ConnectionBudget::new(Some(64 * 1024));
        let body = Body::from(vec![7; 65 * 1024]);
        assert_eq!(RequestBody::new(body, TIMEOUT, full).whole(1 << 20).await, Err(BodyError::NoCapacity));
    }
}
