//! Device commands: calls that the cluster stores until their device has replied.
//!
//! A command starts as `Queued`. The holder of the device's session records an attempt, which makes
//! it `Sent`, and the device reports when it is `Running`. An attempt that ends without a reply
//! returns the command to `Queued`, until it runs out of attempts or expires. The remaining states
//! mean that the command has ended. The transitions are implemented by
//! [`crate::commands::ChangeDeviceCommands`].
//!
//! `table` stores and indexes the commands, `usage` accounts for their memory, and `record` encodes
//! them.

mod record;
mod table;
mod usage;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;

pub(crate) use table::{DeviceCommandTable, Eviction};

use super::ids::{AttemptId, DeviceCommandId, DeviceKey, Epoch, Incarnation, NodeId, UnixMillis};

/// The action, payload and options of one or more commands. Commands sent to many devices share one
/// request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceCommandRequest {
    /// The namespace of the group and devices.
    pub namespace: CompactString,
    /// The group through which the command was sent.
    pub group: CompactString,
    pub action: CompactString,
    /// The sender's deduplication key. A device has at most one command per key.
    pub key: CompactString,
    /// Passed to the device unchanged.
    pub payload: Bytes,
    /// The media type of the payload.
    pub content_type: CompactString,
    /// Passed to the device unchanged. Sorted by key.
    pub metadata: Vec<(CompactString, CompactString)>,
    /// The timeout of each attempt, in whole milliseconds. `None` defers to the group policy.
    pub timeout: Option<Duration>,
    pub max_attempts: u32,
    pub created_at: UnixMillis,
    pub expires_at: UnixMillis,
    /// The identity of the sender.
    pub sender: CompactString,
    /// The sender's IP address, for rules that match addresses. Empty if unknown.
    pub sender_address: CompactString,
}

impl DeviceCommandRequest {
    /// Estimates the request's size in memory and in the log. The result determines which commands
    /// are accepted, so the formula must be identical in all versions.
    pub fn bytes(&self) -> u64 {
        let texts = [&self.namespace, &self.group, &self.action, &self.key, &self.content_type, &self.sender];
        let metadata = self.metadata.iter().map(|(key, value)| key.len() + value.len() + 48);
        let bytes = self.payload.len()
            + texts.into_iter().map(CompactString::len).sum::<usize>()
            + metadata.sum::<usize>();
        bytes as u64
    }
}

/// The lifecycle state of a device command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum DeviceCommandState {
    /// Waiting to be delivered.
    Queued,
    /// Sent to the device, or about to be.
    Sent,
    /// The device has started the handler.
    Running,
    /// The device replied.
    Succeeded,
    /// The handler failed, or the failure is not retryable.
    Failed,
    /// The last permitted attempt ended without a reply.
    Unanswered,
    /// The expiry time passed.
    Expired,
    Cancelled,
}

impl DeviceCommandState {
    /// Returns whether the command will not be sent again.
    pub fn has_ended(self) -> bool {
        !matches!(self, Self::Queued | Self::Sent | Self::Running)
    }

    /// Returns whether a late result is still recorded, which is the case until the command has
    /// succeeded or failed.
    pub fn takes_result(self) -> bool {
        !matches!(self, Self::Succeeded | Self::Failed)
    }
}

/// One delivery of a command to its device.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Attempt {
    pub id: AttemptId,
    /// The epoch of the device's session.
    pub epoch: Epoch,
    /// The node that held the session, and that is responsible for reporting the attempt's end.
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub sent_at: UnixMillis,
    /// When the device started the handler, or 0 if it has not.
    pub started_at: UnixMillis,
}

/// The result of a command, as an encoded API message. Opaque to the registry.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceCommandResult {
    /// An `InvokeResponse`.
    Response(Bytes),
    /// A `Failure`.
    Failure(Bytes),
}

impl DeviceCommandResult {
    /// Returns the length of the encoded message.
    pub(crate) fn bytes(&self) -> u64 {
        let (Self::Response(message) | Self::Failure(message)) = self;
        message.len() as u64
    }
}

/// A command addressed to one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeviceCommand {
    pub id: DeviceCommandId,
    /// The device id, within the request's namespace.
    pub device: CompactString,
    pub request: Arc<DeviceCommandRequest>,
    pub state: DeviceCommandState,
    /// The number of attempts, excluding those known not to have been executed.
    pub attempts: u32,
    /// Boxed, because most commands are queued and have no attempt.
    pub last_attempt: Option<Box<Attempt>>,
    /// When the command ended, or 0 if it has not.
    pub ended_at: UnixMillis,
    /// The result of the last attempt, if known.
    pub result: Option<Box<DeviceCommandResult>>,
    /// The group policy rule that most recently delayed the command's delivery. Set only while the
    /// command is queued.
    pub held_by: Option<Arc<str>>,
}

impl DeviceCommand {
    /// Creates a queued command.
    pub(crate) fn new(
        id: DeviceCommandId,
        device: CompactString,
        request: Arc<DeviceCommandRequest>,
    ) -> Self {
        Self {
            id,
            device,
            request,
            state: DeviceCommandState::Queued,
            attempts: 0,
            last_attempt: None,
            ended_at: UnixMillis(0),
            result: None,
            held_by: None,
        }
    }

    pub fn device_key(&self) -> DeviceKey {
        DeviceKey { namespace: self.request.namespace.clone(), device: self.device.clone() }
    }

    /// Returns the current attempt if its end has not been recorded yet.
    pub fn pending_attempt(&self) -> Option<&Attempt> {
        let is_pending = matches!(self.state, DeviceCommandState::Sent | DeviceCommandState::Running);
        self.last_attempt.as_deref().filter(|_| is_pending)
    }

    /// Returns the id of the last attempt, or 0 if there was none.
    pub fn last_attempt_id(&self) -> AttemptId {
        self.last_attempt.as_ref().map_or(AttemptId(0), |attempt| attempt.id)
    }
}
