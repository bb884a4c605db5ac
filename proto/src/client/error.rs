//! The error type for calls, and its conversions from gRPC statuses and `Failure` messages.

use std::{error::Error as _, fmt, time::Duration};

use rollcall_transport::was_never_sent;
use thiserror::Error;
use tonic::{Code, ConnectError, Status, TimeoutExpired};
use tonic_types::StatusExt;

use crate::api::{self, Outcome, Reason};

/// The domain of Rollcall's `ErrorInfo`. Details from other domains are ignored.
const DOMAIN: &str = "rollcall";
/// The trailer in which a server specifies the retry delay (gRFC A6).
const PUSHBACK: &str = "grpc-retry-pushback-ms";

/// A failed call. Check `outcome` to find out whether the device may have executed it.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub struct CallError {
    /// The gRPC status code.
    pub code: Code,
    /// The machine-readable cause. [`Reason::Unspecified`] if the error has no reason, or has one
    /// that this version does not define.
    pub reason: Reason,
    /// The name of the reason, which may be one that only newer versions define. Empty if the error
    /// has no reason.
    pub reason_name: Box<str>,
    /// Whether the device executed the call. Never [`Outcome::Unspecified`].
    pub outcome: Outcome,
    /// A human-readable description.
    pub message: Box<str>,
    /// With [`Reason::DeviceError`] or [`Reason::Rejected`], the handler's name for the error, if any.
    pub error_code: Option<Box<str>>,
    /// The id of the device that the call was routed to, if any.
    pub device_id: Option<Box<str>>,
    /// The name of the node on which the call failed, if known.
    pub node: Option<Box<str>>,
    /// With [`Reason::Deadline`], the stage in which the deadline expired.
    pub stage: Option<Box<str>>,
    /// How long to wait before retrying, if the server specified a delay.
    pub retry_after: Option<Duration>,
    /// True if the server forbade retries by sending a negative or malformed pushback (gRFC A6).
    pub refuses_retry: bool,
    /// True if the client could not connect to the node.
    pub unreachable: bool,
    /// True if the connection closed before the call was sent or before the node had read it. See
    /// [`rollcall_transport::was_never_sent`].
    pub unsent: bool,
}

impl CallError {
    /// Creates an error that the client detected itself.
    pub(super) fn local(code: Code, reason: Reason, outcome: Outcome, message: impl Into<Box<str>>) -> Self {
        Self {
            code,
            reason,
            reason_name: name_of(reason),
            outcome,
            message: message.into(),
            error_code: None,
            device_id: None,
            node: None,
            stage: None,
            retry_after: None,
            refuses_retry: false,
            unreachable: false,
            unsent: false,
        }
    }

    /// Creates the error for a deadline that expired before any node responded.
    pub(super) fn deadline(outcome: Outcome) -> Self {
        Self::local(Code::DeadlineExceeded, Reason::Deadline, outcome, "the deadline passed")
    }

    /// Creates the error for a connection attempt that timed out.
    pub(super) fn unreachable(within: Duration) -> Self {
        let message = format!("failed to connect to the node within {:.1} s", within.as_secs_f64());
        let error = Self::local(Code::Unavailable, Reason::Unspecified, Outcome::NotExecuted, message);
        Self { unreachable: true, ..error }
    }

    /// Converts the status of a call that was never sent. The outcome is `NotExecuted` unless the
    /// status specifies one.
    pub(super) fn of_unsent(status: Status) -> Self {
        let is_local = status.source().is_some();
        let error = Self::from(status);
        if !error.reason_name.is_empty() || error.outcome != Outcome::Unknown {
            return error;
        }
        let code = if is_local { Code::Unavailable } else { error.code };
        Self { code, outcome: Outcome::NotExecuted, unsent: is_local, ..error }
    }
}

impl fmt::Display for CallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let outcome = self.outcome.as_str_name().trim_start_matches("OUTCOME_");
        match (&*self.reason_name, &self.error_code) {
            ("", _) => write!(f, "{:?} ({outcome}): {}", self.code, self.message),
            (reason, None) => write!(f, "{reason} ({outcome}): {}", self.message),
            (reason, Some(code)) => write!(f, "{reason} ({outcome}): {code}: {}", self.message),
        }
    }
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info().filter(|info| info.domain == DOMAIN);
        let Some(info) = info else { return of_transport(&status) };
        let fact = |key: &str| info.metadata.get(key).map(|value| value.as_str().into());
        let named = |name: Box<str>| Outcome::from_str_name(&format!("OUTCOME_{name}"));
        let (retry_after, refuses_retry) = pushback(&status);
        Self {
            code: status.code(),
            reason: Reason::from_str_name(&format!("REASON_{}", info.reason)).unwrap_or_default(),
            reason_name: info.reason.as_str().into(),
            outcome: known(fact("outcome").and_then(named).unwrap_or_default()),
            message: status.message().into(),
            error_code: fact("error_code"),
            device_id: fact("device_id"),
            node: fact("node"),
            stage: fact("stage"),
            retry_after: details.retry_info().and_then(|info| info.retry_delay).or(retry_after),
            refuses_retry,
            unreachable: false,
            unsent: false,
        }
    }
}

impl From<api::Failure> for CallError {
    fn from(failure: api::Failure) -> Self {
        let named = |text: String| (!text.is_empty()).then(|| text.into());
        Self {
            code: Code::from_i32(failure.code),
            reason: failure.reason(),
            reason_name: name_of(failure.reason()),
            outcome: known(failure.outcome()),
            retry_after: failure.retry_after.and_then(|pause| pause.try_into().ok()),
            message: failure.message.into(),
            error_code: named(failure.error_code),
            device_id: named(failure.device_id),
            node: named(failure.node),
            stage: named(failure.stage),
            refuses_retry: false,
            unreachable: false,
            unsent: false,
        }
    }
}

/// Converts a status that came from the connection or a proxy rather than from a node.
fn of_transport(status: &Status) -> CallError {
    let (retry_after, refuses_retry) = pushback(status);
    let error = |code, reason, outcome| CallError {
        retry_after,
        refuses_retry,
        ..CallError::local(code, reason, outcome, status.message())
    };
    if status.source().is_some_and(was_never_sent) {
        let unsent = error(Code::Unavailable, Reason::Unspecified, Outcome::NotExecuted);
        return CallError { unsent: true, ..unsent };
    }
    let mut source = status.source();
    while let Some(cause) = source {
        if cause.is::<ConnectError>() {
            let failed = error(Code::Unavailable, Reason::Unspecified, Outcome::NotExecuted);
            return CallError { message: innermost(cause), unreachable: true, ..failed };
        }
        if cause.is::<TimeoutExpired>() {
            return error(Code::DeadlineExceeded, Reason::Deadline, Outcome::Unknown);
        }
        source = cause.source();
    }
    error(status.code(), Reason::Unspecified, Outcome::Unknown)
}

/// Parses the pushback trailer into the retry delay and a flag that forbids retries. Any value
/// other than a number of milliseconds forbids them.
fn pushback(status: &Status) -> (Option<Duration>, bool) {
    let Some(value) = status.metadata().get(PUSHBACK) else { return (None, false) };
    let millis = value.to_str().ok().and_then(|text| text.parse().ok());
    (millis.map(Duration::from_millis), millis.is_none())
}

/// Maps `Unspecified` to `Unknown`.
fn known(outcome: Outcome) -> Outcome {
    if outcome == Outcome::Unspecified { Outcome::Unknown } else { outcome }
}

fn name_of(reason: Reason) -> Box<str> {
    match reason {
        Reason::Unspecified => Box::default(),
        named => named.as_str_name().trim_start_matches("REASON_").into(),
    }
}

/// Returns the message of the root cause. The outer errors only read "transport error".
fn innermost(error: &dyn std::error::Error) -> Box<str> {
    let mut deepest = error;
    while let Some(cause) = deepest.source() {
        deepest = cause;
    }
    deepest.to_string().into()
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use tonic::metadata::MetadataMap;
    use tonic_types::ErrorDetails;

    use super::*;

    fn status(code: Code, reason: &str, outcome: &str, trailer: Option<&str>) -> Status {
        let facts = [("outcome", outcome), ("device_id", "d"), ("node", "n1"), ("stage", "queue")];
        let facts: HashMap<String, String> =
            facts.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let details = ErrorDetails::with_error_info(reason, DOMAIN, facts);
        let mut trailers = MetadataMap::new();
        if let Some(trailer) = trailer {
            trailers.insert(PUSHBACK, trailer.parse().expect("trailer should be a valid metadata value"));
        }
        Status::with_error_details_and_metadata(code, "words", details, trailers)
    }

    #[test]
    fn status_and_failure_convert_to_same_error() {
        let error =
            CallError::from(status(Code::ResourceExhausted, "DEVICE_BUSY", "NOT_EXECUTED", Some("250")));
        assert_eq!((error.reason, error.outcome), (Reason::DeviceBusy, Outcome::NotExecuted));
        assert_eq!(error.retry_after, Some(Duration::from_millis(250)));
        assert_eq!((error.device_id.as_deref(), error.node.as_deref()), (Some("d"), Some("n1")));
        assert_eq!(error.to_string(), "DEVICE_BUSY (NOT_EXECUTED): words");
        let same = api::Failure {
            code: Code::ResourceExhausted as i32,
            reason: Reason::DeviceBusy.into(),
            outcome: Outcome::NotExecuted.into(),
            message: "words".into(),
            device_id: "d".into(),
            node: "n1".into(),
            retry_after: Duration::from_millis(250).try_into().ok(),
            stage: "queue".into(),
            rule: String::new(),
            error_code: String::new(),
        };
        assert_eq!(CallError::from(same), error);
    }

    #[test]
    fn unknown_reason_keeps_name_and_outcome() {
        let error = CallError::from(status(Code::Aborted, "MOON_PHASE", "EXECUTED", None));
        assert_eq!((error.reason, &*error.reason_name), (Reason::Unspecified, "MOON_PHASE"));
        assert_eq!(error.outcome, Outcome::Executed);
    }

    #[test]
    fn missing_or_unrecognized_outcome_is_unknown() {
        assert_eq!(CallError::from(Status::unavailable("a proxy")).outcome, Outcome::Unknown);
        let odd = CallError::from(status(Code::Unavailable, "NO_LEADER", "PERHAPS", None));
        assert_eq!(odd.outcome, Outcome::Unknown);
    }

    #[test]
    fn invalid_pushback_forbids_retries() {
        for trailer in ["-1", "soon", ""] {
            assert!(
                CallError::from(status(Code::Unavailable, "NO_LEADER", "NOT_EXECUTED", Some(trailer)))
                    .refuses_retry
            );
        }
    }
}
