//! Handler input and output: [`Call`], [`Reply`] and [`HandlerError`].

use std::{
    collections::HashMap,
    fmt,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use rollcall_proto::device as wire;
use tokio::time::Instant;

use crate::{
    event::{EmitError, Emitter, Event},
    streaming::StreamLink,
};

/// A call, as passed to a handler.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Call {
    /// The name of the requested action.
    pub action: String,
    /// The request body. The node limits its size, to 16 MiB by default.
    pub payload: Bytes,
    /// The media type of the payload. May be empty.
    pub content_type: String,
    /// Key-value metadata set by the caller.
    pub metadata: HashMap<String, String>,
    /// The caller's identifier for the call, for logging and deduplication.
    pub request_id: String,
    /// The caller's identity as verified by the cluster, such as `token:shop` or
    /// `device:default/kiosk-1`. It is `anyone` without credentials, and empty if it is unknown.
    pub caller: String,
    /// The group that was called. Empty if the caller addressed the device by id.
    pub group: String,
    /// The namespace of the device that received the call.
    pub namespace: Arc<str>,
    /// The id of the device that received the call.
    pub device_id: Arc<str>,
    /// The epoch of the session on which the call arrived.
    pub epoch: u64,
    /// Whether the caller may retry the call with the same `request_id`.
    pub idempotent: bool,
    /// The time at which the caller stops waiting. The handler's future is then dropped, unless it
    /// has begun to [stream](Self::stream) its reply.
    pub deadline: Option<Instant>,
    pub(crate) emitter: Emitter,
    /// Present if the handler may open a stream.
    pub(crate) link: Option<Arc<StreamLink>>,
    /// The node's size limit for the reply.
    pub(crate) max_payload: u64,
}

// The private fields hold only channels and counters, which a handler's panic leaves consistent.
impl UnwindSafe for Call {}
impl RefUnwindSafe for Call {}

impl Call {
    /// Returns the time left until the deadline, or `None` if the call has no deadline.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Publishes an event to the subscribers of `topic`. See [`Emitter::emit`].
    ///
    /// # Errors
    /// Returns an [`EmitError`] if the event was dropped.
    pub fn emit(&self, topic: impl Into<String>, event: impl Into<Event>) -> Result<(), EmitError> {
        self.emitter.emit(topic, event)
    }

    /// Returns the labels of the device, which the handler may change.
    #[must_use]
    pub fn labels(&self) -> &crate::Labels {
        self.emitter.labels()
    }
}

/// A handler's reply to a call. Any type that converts into [`Bytes`] also converts into a reply.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Reply {
    /// The response body.
    pub payload: Bytes,
    /// The media type of the payload. May be empty.
    pub content_type: String,
    /// Key-value metadata returned to the caller.
    pub metadata: HashMap<String, String>,
}

impl Reply {
    /// Sets the media type of the payload.
    #[must_use]
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.content_type = content_type.into();
        self
    }

    /// Adds a metadata entry.
    #[must_use]
    pub fn metadata(mut self, key: impl Into<String>, value: impl Into<String>) -> Self {
        self.metadata.insert(key.into(), value.into());
        self
    }
}

impl<T: Into<Bytes>> From<T> for Reply {
    fn from(payload: T) -> Self {
        Self { payload: payload.into(), ..Self::default() }
    }
}

impl From<Reply> for wire::Result {
    fn from(Reply { payload, content_type, metadata }: Reply) -> Self {
        Self { payload_bytes: payload.len() as u64, payload, content_type, metadata, ..Self::default() }
    }
}

/// An error returned by a handler.
///
/// The caller receives `DEVICE_ERROR` with the message, truncated to 4 KiB, and the call counts as
/// executed, unless it is [rejected](Self::rejected). The `?` operator converts any [`std::error::Error`]
/// into this type.
#[derive(Clone, PartialEq, Eq)]
pub struct HandlerError(pub(crate) wire::HandlerError);

impl HandlerError {
    /// Creates an error with a message for the caller.
    pub fn new(message: impl Into<String>) -> Self {
        Self(wire::HandlerError { message: message.into(), ..wire::HandlerError::default() })
    }

    /// Rejects an invalid request that has had no effect. The caller receives `REJECTED` and
    /// `NOT_EXECUTED`, and the device's health is not affected. Once a stream is open, this is an ordinary
    /// error.
    pub fn rejected(message: impl Into<String>) -> Self {
        Self(wire::HandlerError { rejected: true, ..Self::new(message).0 })
    }

    /// Marks the error of a handler that has not started its program or sent its request.
    pub(crate) fn not_started(self) -> Self {
        Self(wire::HandlerError { not_started: true, ..self.0 })
    }

    /// Names the error for programs, for example `OUT_OF_PAPER`. A code has at most 64 ASCII letters, digits,
    /// `_`, `-` and `.`. The node moves any other text into the message.
    #[must_use]
    pub fn with_code(self, code: impl Into<String>) -> Self {
        Self(wire::HandlerError { code: code.into(), ..self.0 })
    }

    /// Returns the message for the caller.
    #[must_use]
    pub fn message(&self) -> &str {
        &self.0.message
    }
}

impl<E: std::error::Error> From<E> for HandlerError {
    fn from(error: E) -> Self {
        Self::new(error.to_string())
    }
}

impl fmt::Debug for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.message())
    }
}
