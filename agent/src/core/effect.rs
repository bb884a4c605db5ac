//! The outputs of the state machine.

use std::time::Duration;

use bytes::Bytes;
use rollcall_proto::device::{self as wire, attach_request::Frame};

use super::{
    call_result::CallResult,
    incoming_call::IncomingCall,
    input::{CallId, ConnectionId},
};
use crate::state::AgentState;

/// An operation for the worker to perform.
#[derive(Debug)]
pub(crate) enum Effect {
    /// Connect to the server and send `Hello`.
    Dial(ConnectionId, String),
    /// Set the maximum chunk size for results on the connection.
    ChunkBytes(ConnectionId, usize),
    /// Set how many bytes of results the connection may send without credit.
    Window(ConnectionId, u32),
    /// Add send credit for a result: connection, slot, tag and bytes.
    Credit(ConnectionId, u32, u64, u64),
    /// Stop sending a large result, if one is queued: connection, slot and tag.
    CancelResult(ConnectionId, u32, u64),
    /// Discard the unsent chunked results of a slot.
    Discard(ConnectionId, u32),
    /// Send a control frame.
    Send(ConnectionId, Box<wire::AttachRequest>),
    /// Send a result on a slot, in chunks if needed. If a call id is given, report `Input::Written`
    /// once the transport has taken the result.
    Reply(ConnectionId, u32, Option<CallId>, CallResult),
    /// Send an `AckRequest` behind all queued results.
    RequestAck(ConnectionId),
    /// Send the device's current token, if it has one.
    Renew(ConnectionId),
    /// Flush queued frames, then close the connection.
    End(ConnectionId),
    /// Close the connection immediately.
    Drop(ConnectionId),
    /// Start a handler: call id, device index, call and deadline.
    Start(CallId, usize, Box<IncomingCall>, Option<Duration>),
    /// Abort a handler. The worker still reports `Input::Finished`.
    Abort(CallId),
    /// Let a streaming handler produce more output.
    Resume(CallId),
    /// Pass the next part of a tunnel's input to its handler. An empty part ends the input.
    Input(CallId, Bytes),
    /// Publish the new state of the device with this index.
    State(usize, AgentState),
    /// Record a connectivity change in the log and statistics of the device with this index.
    ConnectionEvent(usize, ConnectionEvent),
    /// The agent has stopped.
    Done,
}

/// A change in a device's connectivity.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ConnectionEvent {
    /// The connection was lost. Handlers keep running.
    Lost,
    /// The device has attached.
    Returned {
        /// How long the device was disconnected. `None` if this is its first attach, or if it moved
        /// to a new connection without losing the previous one first.
        away: Option<Duration>,
        /// Whether the previous session was resumed.
        resumed: bool,
        /// The number of buffered results that are being resent.
        replayed: usize,
        /// The total number of unsent results evicted from the replay buffer.
        given_up: u64,
    },
}

impl Effect {
    /// Creates an effect that sends a control frame on `slot`.
    pub(crate) fn send(connection: ConnectionId, slot: u32, frame: Frame) -> Self {
        Self::Send(connection, Box::new(wire::AttachRequest { slot, frame: Some(frame) }))
    }
}
