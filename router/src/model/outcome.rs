//! Call failures: the [`Reason`], the [`Outcome`] and, for an expired deadline, the [`Stage`].

use std::{borrow::Cow, fmt, ops::Deref, sync::Arc, time::Duration};

use compact_str::CompactString;
use rollcall_proto::{api, device, peer::Refusal, text::shortened};
use rollcall_session::{is_error_code, limits::ERROR_MESSAGE_BYTES};
use thiserror::Error;

pub use super::reason::{Fault, Reason};

/// Whether the device executed a failed call.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Outcome {
    /// The handler never started or has rejected the call, so it can safely be retried.
    NotExecuted,
    /// The call was sent to the device or over a link, and may or may not have been executed.
    Unknown,
    /// The handler ran, but it returned an error or its reply could not be delivered.
    Executed,
}

impl Outcome {
    /// All outcomes, in the order of their protobuf values.
    pub const ALL: [Self; 3] = [Self::NotExecuted, Self::Unknown, Self::Executed];

    /// Returns the name used in error details: `NOT_EXECUTED`, `UNKNOWN` or `EXECUTED`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NotExecuted => "NOT_EXECUTED",
            Self::Unknown => "UNKNOWN",
            Self::Executed => "EXECUTED",
        }
    }

    pub fn to_proto(self) -> api::Outcome {
        match self {
            Self::NotExecuted => api::Outcome::NotExecuted,
            Self::Unknown => api::Outcome::Unknown,
            Self::Executed => api::Outcome::Executed,
        }
    }

    /// Converts a protobuf value. `Unspecified` becomes [`Self::Unknown`].
    pub fn from_proto(value: api::Outcome) -> Self {
        match value {
            api::Outcome::NotExecuted => Self::NotExecuted,
            api::Outcome::Unspecified | api::Outcome::Unknown => Self::Unknown,
            api::Outcome::Executed => Self::Executed,
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// The stage of a call in which its deadline expired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Stage {
    /// Waiting for a device to connect or to have capacity.
    Queue,
    /// In transit between the caller's node and the device's node.
    Forward,
    /// Waiting for the device's transport to take the frame.
    Write,
    /// Running on the device.
    Device,
}

impl Stage {
    /// Returns the name used in error details: `queue`, `forward`, `write` or `device`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Forward => "forward",
            Self::Write => "write",
            Self::Device => "device",
        }
    }

    /// Parses a name returned by [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Queue, Self::Forward, Self::Write, Self::Device]
            .into_iter()
            .find(|stage| stage.as_str() == name)
    }
}

/// The human-readable message of a failure, optionally with the names of its cause.
///
/// The names are stored here, behind a pointer, to keep [`Failure`] small, because failures are moved
/// often.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    Text(Cow<'static, str>),
    Named(Arc<NamedMessage>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NamedMessage {
    text: String,
    rule: Option<Arc<str>>,
    error_code: Option<String>,
}

impl Message {
    /// Returns the text alone.
    pub fn into_owned(self) -> String {
        match self {
            Self::Text(text) => text.into_owned(),
            Self::Named(named) => Arc::unwrap_or_clone(named).text,
        }
    }

    /// Replaces the text, and keeps the names.
    #[must_use]
    pub fn with_text(self, text: String) -> Self {
        match self {
            Self::Text(_) => Self::Text(text.into()),
            Self::Named(named) => Self::Named(Arc::new(NamedMessage { text, ..Arc::unwrap_or_clone(named) })),
        }
    }

    fn into_named(self) -> NamedMessage {
        match self {
            Self::Text(text) => NamedMessage { text: text.into_owned(), rule: None, error_code: None },
            Self::Named(named) => Arc::unwrap_or_clone(named),
        }
    }
}

impl Deref for Message {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Text(text) => text,
            Self::Named(named) => &named.text,
        }
    }
}

impl fmt::Display for Message {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self)
    }
}

/// The error of a failed call.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{reason} ({outcome}): {message}")]
pub struct Failure {
    /// The machine-readable cause.
    pub reason: Reason,
    /// Whether the device executed the call.
    pub outcome: Outcome,
    /// The human-readable cause. The wording is not stable.
    pub message: Message,
    /// The target device, if one had been chosen.
    pub device_id: Option<CompactString>,
    /// The node on which the call failed, if known.
    pub node: Option<CompactString>,
    /// Suggested delay before a retry, if there is one.
    pub retry_after: Option<Duration>,
    /// For [`Reason::Deadline`], the stage in which the deadline expired.
    pub stage: Option<Stage>,
    /// The kind and scope of a refusal, where they are stated instead of following from `reason`.
    pub refusal: Refusal,
}

impl Failure {
    /// Creates a failure without a device or node.
    pub fn new(reason: Reason, outcome: Outcome, message: impl Into<Cow<'static, str>>) -> Self {
        Self {
            reason,
            outcome,
            message: Message::Text(message.into()),
            device_id: None,
            node: None,
            retry_after: None,
            stage: None,
            refusal: Refusal::default(),
        }
    }

    /// Creates a failure for a call that was certainly not executed.
    pub fn not_executed(reason: Reason, message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(reason, Outcome::NotExecuted, message)
    }

    /// Creates a failure for a deadline that expired in `stage`.
    pub fn deadline(stage: Stage, outcome: Outcome) -> Self {
        let message = match stage {
            Stage::Queue => "the deadline passed while waiting for an available device",
            Stage::Forward => "the deadline passed while forwarding the call to the device's node",
            Stage::Write => "the deadline passed before the call could be sent to the device",
            Stage::Device => "the deadline passed while waiting for the device to reply",
        };
        Self { stage: Some(stage), ..Self::new(Reason::Deadline, outcome, message) }
    }

    /// Sets the device.
    pub fn on_device(mut self, device_id: impl Into<CompactString>) -> Self {
        self.device_id = Some(device_id.into());
        self
    }

    /// Sets the node unless it is already set.
    pub fn on_node(mut self, node: impl Into<CompactString>) -> Self {
        self.node.get_or_insert_with(|| node.into());
        self
    }

    /// Sets the suggested retry delay.
    pub fn retry_after(mut self, pause: Duration) -> Self {
        self.retry_after = Some(pause);
        self
    }

    /// Attributes the failure to a group policy rule.
    pub fn by_rule(mut self, rule: Arc<str>) -> Self {
        self.message =
            Message::Named(Arc::new(NamedMessage { rule: Some(rule), ..self.message.into_named() }));
        self
    }

    /// Returns the group policy rule that caused the failure, if any.
    pub fn rule(&self) -> Option<&str> {
        match &self.message {
            Message::Text(_) => None,
            Message::Named(named) => named.rule.as_deref(),
        }
    }

    /// Sets the handler's name for the error, unless `code` is empty.
    pub fn with_error_code(mut self, code: String) -> Self {
        if !code.is_empty() {
            let named = NamedMessage { error_code: Some(code), ..self.message.into_named() };
            self.message = Message::Named(Arc::new(named));
        }
        self
    }

    /// Returns the handler's name for the error, if any.
    pub fn error_code(&self) -> Option<&str> {
        match &self.message {
            Message::Text(_) => None,
            Message::Named(named) => named.error_code.as_deref(),
        }
    }

    /// Returns the message for logs and traces. It omits a handler's error, which may quote the payload
    /// or the device's secrets.
    pub fn loggable_message(&self) -> &str {
        match self.reason {
            Reason::DeviceError => "the handler failed; `rollcall devices status` shows its error",
            Reason::Rejected => "the device rejected the call; `rollcall devices status` shows why",
            _ => &self.message,
        }
    }

    /// Returns `true` if the gateway may try another node or device: the call was certainly not
    /// executed, and the cause is specific to its target.
    pub fn retryable(&self) -> bool {
        self.outcome == Outcome::NotExecuted && self.reason.others_may_help()
    }
}

impl From<device::HandlerError> for Failure {
    fn from(device::HandlerError { message, code, rejected, not_started }: device::HandlerError) -> Self {
        let (message, code) = match code.is_empty() || is_error_code(&code) {
            true => (message, code),
            false => (format!("{code}: {message}"), String::new()),
        };
        let reason = if rejected { Reason::Rejected } else { Reason::DeviceError };
        let outcome = if rejected || not_started { Outcome::NotExecuted } else { Outcome::Executed };
        Self::new(reason, outcome, shortened(message, ERROR_MESSAGE_BYTES)).with_error_code(code)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn malformed_error_code_becomes_part_of_the_message() {
        let failure = |code: &str| {
            Failure::from(device::HandlerError {
                message: "no".into(),
                code: code.into(),
                ..Default::default()
            })
        };
        let named = failure("BAD_SIZE").by_rule("other".into());
        assert_eq!((named.error_code(), &*named.message), (Some("BAD_SIZE"), "no"));
        let unnamed = failure("bad size");
        assert_eq!((unnamed.error_code(), &*unnamed.message), (None, "bad size: no"));
    }

    #[test]
    fn call_that_may_have_run_is_not_retryable() {
        for reason in Reason::ALL {
            assert!(!Failure::new(reason, Outcome::Unknown, "").retryable());
            assert!(!Failure::new(reason, Outcome::Executed, "").retryable());
        }
        assert!(Failure::not_executed(Reason::DeviceBusy, "").retryable());
        assert!(!Failure::not_executed(Reason::Deadline, "").retryable());
    }

    #[test]
    fn rule_name_does_not_increase_message_size() {
        assert_eq!(size_of::<Message>(), size_of::<Cow<'static, str>>());
        let failure = Failure::not_executed(Reason::RateLimited, "too many").by_rule("few".into());
        assert_eq!((failure.rule(), &*failure.message), (Some("few"), "too many"));
    }

    #[test]
    fn stage_names_round_trip() {
        for stage in [Stage::Queue, Stage::Forward, Stage::Write, Stage::Device] {
            assert_eq!(Stage::from_name(stage.as_str()), Some(stage));
        }
        assert_eq!(Stage::from_name(""), None);
    }
}
