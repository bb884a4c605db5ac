//! Device commands: calls that the cluster stores until their device has replied.
//!
//! A command starts as `Queued`. The holder of the device's session records an attempt, which makes
//! it `Sent`, and the device reports when it is `Running`. An attempt that ends without a reply
//! returns the command to `Queued`, until it runs out of attempts or expires. The remaining states
//! mean that the command has ended. The transitions are implemented by
//! [`crate::commands::ChangeDeviceCommands`].
//!
//! A command that is not idempotent is repeated only to the agent process that may have received it,
//! which recognizes the repeat. Otherwise it ends as `Unanswered`.
//!
//! `table` stores and indexes the commands, `usage` accounts for their memory, and `record` encodes
//! them. `spent_keys` remembers the keys of evicted commands, and `rollout` releases commands in waves.

mod record;
pub mod rollout;
mod spent_keys;
mod table;
mod usage;

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use compact_str::CompactString;

pub use rollcall_proto::storage::DeviceCommandOptions;
pub use spent_keys::SpentKey;
pub(crate) use table::{DeviceCommandTable, Eviction};

use self::rollout::Rollout;
use super::ids::{
    AttemptId, DeviceCommandId, DeviceKey, Epoch, Incarnation, InstanceId, NodeId, RolloutId, UnixMillis,
};
use crate::limits::COMMAND_TIMEOUT;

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
    /// The timeout of each attempt, in whole milliseconds. See [`Self::granted_timeout`].
    pub timeout: Option<Duration>,
    pub max_attempts: u32,
    pub created_at: UnixMillis,
    pub expires_at: UnixMillis,
    /// The identity of the sender.
    pub sender: CompactString,
    /// The sender's IP address, for rules that match addresses. Empty if unknown.
    pub sender_address: CompactString,
    /// `None` if the request was stored below feature level 11.
    pub options: Option<DeviceCommandOptions>,
}

impl DeviceCommandRequest {
    /// Returns whether the handler may start more than once.
    pub fn is_idempotent(&self) -> bool {
        self.options.is_none_or(|options| options.idempotent)
    }

    /// Returns whether the command may overlap with other concurrent commands of its device.
    pub fn is_concurrent(&self) -> bool {
        self.options.is_none_or(|options| options.concurrent)
    }

    /// Returns whether running `earlier` after this request could undo it, like an older update.
    pub fn supersedes(&self, earlier: &Self) -> bool {
        !self.is_concurrent() && self.action == earlier.action && self.payload != earlier.payload
    }

    /// Returns the digest by which a repeat is recognized after the command has been evicted, if any.
    pub fn content_digest(&self) -> Option<u64> {
        self.options.map(|options| options.content_digest).filter(|digest| *digest != 0)
    }

    pub fn rollout(&self) -> Option<RolloutId> {
        self.options.map(|options| RolloutId(options.rollout_id)).filter(|id| id.0 != 0)
    }

    /// Returns the timeout of each attempt, which may outlast the expiry. `None` means the timeout of a
    /// call to the group, bounded by the expiry.
    pub fn granted_timeout(&self) -> Option<Duration> {
        self.timeout.or(self.options.map(|_| COMMAND_TIMEOUT))
    }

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
    /// The command may have run, has no reply, and must not be sent again.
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
    /// The agent process that held the session, or 0 if the request has no options.
    pub instance: InstanceId,
    /// When the first attempt that may have run was sent, or 0 if the request has no options.
    pub first_sent_at: UnixMillis,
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
    /// Whether the command was cancelled after it had been sent, without stopping its handler.
    pub is_withdrawn: bool,
    /// Whether the command replaces a failed one, and has its slot in the rollout's waves.
    pub is_retry: bool,
}

impl DeviceCommand {
    /// Creates a queued command.
    pub fn new(id: DeviceCommandId, device: CompactString, request: Arc<DeviceCommandRequest>) -> Self {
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
            is_withdrawn: false,
            is_retry: false,
        }
    }

    /// Returns whether the handler may start again although an earlier attempt may have run. `rollout`
    /// is the command's rollout, if any.
    pub fn may_restart(&self, rollout: Option<&Rollout>) -> bool {
        self.request.is_idempotent() && !self.is_withdrawn && rollout.is_none_or(Rollout::is_delivering)
    }

    /// Returns whether the command was cancelled by force while its handler may have been running.
    pub fn must_be_stopped(&self) -> bool {
        self.state == DeviceCommandState::Cancelled && self.attempts > 0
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
