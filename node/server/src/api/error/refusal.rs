//! [`Refusal`], the transport-independent API error.
//!
//! All gRPC statuses with details are built here. Each carries exactly one `google.rpc.ErrorInfo`.

use std::{collections::HashMap, time::Duration};

use http::HeaderMap;
use tonic::{Code, Status, metadata::MetadataMap};
use tonic_types::{ErrorDetails, StatusExt};

use crate::{calls::InvalidField, limits::TRAILERS_BYTES};

/// The domain of every `ErrorInfo`.
pub const DOMAIN: &str = "rollcall";

/// The trailer that tells standard gRPC clients when to retry (gRFC A6).
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// A gRPC code paired with a reason. The kinds are defined in [`status`](super::status).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErrorKind {
    /// The gRPC status code.
    pub code: Code,
    /// The machine-readable `ErrorInfo.reason`.
    pub reason: &'static str,
}

/// An API error: its kind, a message and structured details.
#[derive(Debug, Clone)]
pub struct Refusal(Box<Parts>);

#[derive(Debug, Clone)]
struct Parts {
    kind: ErrorKind,
    message: String,
    metadata: HashMap<String, String>,
    retry_after: Option<Duration>,
    invalid: Option<InvalidField>,
}

impl Refusal {
    /// Creates an error with a human-readable `message`.
    pub fn new(kind: ErrorKind, message: impl Into<String>) -> Self {
        Self(Box::new(Parts {
            kind,
            message: message.into(),
            metadata: HashMap::new(),
            retry_after: None,
            invalid: None,
        }))
    }

    /// Adds an entry to the `ErrorInfo` metadata.
    pub fn with(mut self, key: &str, value: impl Into<String>) -> Self {
        self.0.metadata.insert(key.to_owned(), value.into());
        self
    }

    /// Sets how long the client should wait before it retries.
    pub fn retry_after(mut self, pause: impl Into<Option<Duration>>) -> Self {
        self.0.retry_after = pause.into();
        self
    }

    /// Attributes the error to a request field, which is reported as a `BadRequest` violation.
    pub(crate) fn of_field(mut self, invalid: InvalidField) -> Self {
        self.0.invalid = Some(invalid);
        self
    }

    fn encode(&self, message: &str) -> Status {
        let refusal = &self.0;
        let mut details =
            ErrorDetails::with_error_info(refusal.kind.reason, DOMAIN, refusal.metadata.clone());
        let mut trailers = MetadataMap::new();
        if let Some(pause) = refusal.retry_after {
            details.set_retry_info(Some(pause));
            if let Ok(pushback) = pause.as_millis().min(i32::MAX as u128).to_string().parse() {
                trailers.insert(PUSHBACK, pushback);
            }
        }
        if let Some(invalid) = &refusal.invalid {
            let problem = if message == refusal.message { &invalid.problem } else { message };
            details.add_bad_request_violation(invalid.field.clone(), problem);
        }
        Status::with_error_details_and_metadata(refusal.kind.code, message, details, trailers)
    }
}

impl From<Refusal> for Status {
    /// Truncates the start of a message that does not fit in the trailers, because device errors
    /// usually end with their cause.
    fn from(refusal: Refusal) -> Self {
        let message = refusal.0.message.as_str();
        if message.len() <= TRAILERS_BYTES {
            let whole = refusal.encode(message);
            if trailers_bytes(&whole) <= TRAILERS_BYTES {
                return whole;
            }
        }
        // Search only the last `TRAILERS_BYTES`: the message may quote megabytes of a request.
        let first = message.len().saturating_sub(TRAILERS_BYTES).max(1);
        let starts: Vec<usize> = (first..message.len()).filter(|at| message.is_char_boundary(*at)).collect();
        let end = |start: usize| refusal.encode(&format!("…{}", &message[start..]));
        let at = starts.partition_point(|start| trailers_bytes(&end(*start)) > TRAILERS_BYTES);
        end(starts.get(at).copied().unwrap_or(message.len()))
    }
}

/// Returns the size of `status` in HTTP/2 trailers, as defined by RFC 9113, section 6.5.2.
fn trailers_bytes(status: &Status) -> usize {
    let mut trailers = HeaderMap::new();
    // Ignore encoding errors: the server also omits a status that cannot be encoded as a header.
    let _ = status.add_header(&mut trailers);
    trailers.iter().map(|(name, value)| name.as_str().len() + value.len() + 32).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn truncating_long_message_takes_bounded_memory() {
        let kind = ErrorKind { code: Code::InvalidArgument, reason: "INVALID_ARGUMENT" };
        let refusal = Refusal::new(kind, format!("{} is wrong", "ö".repeat(1 << 20)));
        let memory =
            allocation_counter::measure(|| assert!(Status::from(refusal).message().ends_with("ö is wrong")));
        assert!(memory.bytes_max < 256 * 1024, "{memory:?}");
    }
}
