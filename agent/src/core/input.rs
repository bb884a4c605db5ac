//! The inputs of the state machine.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use rollcall_proto::device::{CloseCode, attach_response::Frame};

use super::{
    call_result::{ResultBody, ResultEncoder},
    incoming_call::IncomingCall,
};
use crate::call::HandlerError;
use crate::call::Reply;

/// Identifies a connection. Never reused during the agent's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct ConnectionId(pub(crate) u64);

/// Identifies a call. Never reused during the agent's lifetime.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct CallId(pub(crate) u64);

/// An event that the state machine reacts to.
#[derive(Debug)]
pub(crate) enum Input {
    /// A timer may have expired.
    Tick,
    /// The connection is open and `Hello` is queued.
    Connected(ConnectionId),
    /// The connection failed to open or was lost.
    Lost(ConnectionId, Fault),
    /// A call arrived on a slot.
    Call(ConnectionId, u32, Box<IncomingCall>),
    /// A frame arrived on a slot. Calls take this path only if the fast-path decoder rejected them.
    Frame(ConnectionId, u32, Box<Frame>),
    /// A handler finished or was aborted.
    Finished(CallId, HandlerOutcome),
    /// A handler that may stream has made progress.
    Output(CallId, Output),
    /// The transport has taken the last part of a result.
    Written(CallId),
    /// Events on the connection are waiting for an acknowledgement.
    RequestAck(ConnectionId),
    /// The current labels, indexed by device.
    Labels(Vec<HashMap<String, String>>),
    /// Shut down within this time. Without it, running handlers have until their deadlines.
    Stop(Option<Duration>),
}

/// A report from a streaming handler.
#[derive(Debug)]
pub(crate) enum Output {
    /// The next bytes. The handler now waits for `Effect::Resume`. Only the first content type counts.
    Data { bytes: Bytes, content_type: String },
    /// A tunnel's output is complete, although its input may continue.
    End,
    /// The handler has consumed the oldest part of a tunnel's input.
    Consumed,
}

/// The cause of a connection failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The closest matching close code, which selects the retry policy.
    pub(crate) code: CloseCode,
    /// A human-readable description.
    pub(crate) message: String,
    /// If true, the agent does not retry, regardless of `code`.
    pub(crate) is_final: bool,
}

impl Fault {
    pub(crate) fn new(code: CloseCode, message: impl Into<String>) -> Self {
        Self { code, message: message.into(), is_final: false }
    }

    /// Creates a fault that is retried with the normal backoff.
    pub(crate) fn transient(message: impl Into<String>) -> Self {
        Self::new(CloseCode::Unspecified, message)
    }
}

/// How a handler ended.
#[derive(Debug)]
pub(crate) enum HandlerOutcome {
    Reply(Reply),
    /// The handler returned an error or panicked.
    Failed(HandlerError),
    /// The handler was aborted by a cancellation, its deadline or shutdown.
    Stopped,
}

impl HandlerOutcome {
    /// Encodes the outcome, or returns `None` for an aborted handler. A reply larger than
    /// `max_payload` becomes a failure.
    pub(crate) fn into_result(self, max_payload: u64, results: &mut ResultEncoder) -> Option<ResultBody> {
        match self {
            Self::Stopped => None,
            Self::Failed(error) => Some(results.failure(error.0, 0)),
            Self::Reply(Reply { payload, .. }) if payload.len() as u64 > max_payload => {
                let message =
                    format!("the reply has {} bytes; the node's limit is {max_payload}", payload.len());
                // The size lets the node report `PAYLOAD_TOO_LARGE` to the caller.
                Some(results.failure(HandlerError::new(message).0, payload.len() as u64))
            }
            Self::Reply(reply) => Some(results.reply(reply)),
        }
    }
}
