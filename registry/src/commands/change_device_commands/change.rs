//! The individual changes to device commands, and their encoding.

use std::sync::Arc;

use bytes::Bytes;
use compact_str::CompactString;
pub use rollcall_proto::storage::change_rollout::Kind as RolloutChange;
use rollcall_proto::storage::{self as proto, device_command_change::Kind, store_device_commands::Request};

use crate::{
    codec::CodecError,
    model::{
        device_command::{DeviceCommandRequest, DeviceCommandResult},
        ids::{AttemptId, DeviceCommandId, Epoch, RolloutId, UnixMillis},
    },
};

/// Creates device commands or modifies one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceCommandChange {
    /// Creates one command per device.
    ///
    /// A device is skipped if it already has a command with the same deduplication key or has
    /// reached the per-device limit on commands. From feature level 7, it is also skipped if the
    /// command would exceed the namespace's share of storage.
    Store { request: StoredRequest, devices: Vec<CompactString> },
    /// Begins a delivery attempt. Attempts are counted here, so the command must not be sent until
    /// this change has taken effect.
    Send {
        command: DeviceCommandId,
        /// Precondition: the epoch of the device's session.
        epoch: Epoch,
        /// Precondition: the command's most recent attempt.
        after: AttemptId,
    },
    /// Records that the device has started the handler.
    Start {
        command: DeviceCommandId,
        /// Precondition: the command's current attempt.
        attempt: AttemptId,
    },
    /// Records that an attempt ended without a reply. The command is queued again, or ends if it
    /// has no attempts left.
    EndAttempt {
        command: DeviceCommandId,
        /// Precondition: the command's current attempt.
        attempt: AttemptId,
        /// The device is known not to have run the command, so the attempt is not counted.
        not_executed: bool,
        /// The cause, as an encoded API `Failure` message.
        failure: Bytes,
    },
    /// Records the final result: the device replied, or the failure is not retryable. Also applies
    /// to a command that was cancelled or has expired.
    Finish { command: DeviceCommandId, result: DeviceCommandResult },
    /// Records the group policy rule that is delaying the delivery of a queued command.
    Hold {
        command: DeviceCommandId,
        /// The name of the rule.
        rule: Arc<str>,
    },
    /// Cancels a command that has not ended, and thereby stops its handler.
    Cancel(DeviceCommandId),
    /// Ends a command whose expiry time has passed.
    Expire(DeviceCommandId),
    /// Deletes an ended command after its retention period.
    Forget {
        command: DeviceCommandId,
        /// Precondition: the command ended before this time.
        ended_before: UnixMillis,
    },
    /// Cancels a command that has not been sent. One that has is left to finish, but never starts again.
    Withdraw(DeviceCommandId),
    /// Ends a command that may have run, and cannot be sent again safely.
    Abandon {
        command: DeviceCommandId,
        /// Precondition: the command's most recent attempt.
        attempt: AttemptId,
        /// The cause, as an encoded API `Failure` message.
        failure: Bytes,
    },
    /// Replaces a rollout's failed command with a new one. Its new id keeps the agent from returning
    /// the stored failure.
    Retry(DeviceCommandId),
    /// Deletes a batch of the expired keys of evicted commands.
    ForgetKeys,
    /// Creates a rollout for a request without a payload, unless its group has one with its key.
    CreateRollout(Box<DeviceCommandRequest>),
    ChangeRollout { rollout: RolloutId, change: RolloutChange },
}

/// The request shared by all device commands that one [`DeviceCommandChange::Store`] creates.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StoredRequest {
    New(Box<DeviceCommandRequest>),
    /// Shares the request of an existing command, so that a payload is written once for all devices
    /// of a group.
    SameAs(DeviceCommandId),
}

impl DeviceCommandChange {
    /// Returns the maximum number of commands that this change affects.
    pub fn commands(&self) -> usize {
        match self {
            Self::Store { devices, .. } => devices.len(),
            _ => 1,
        }
    }

    /// Estimates the encoded size of the change in bytes. The actual size never exceeds the
    /// estimate by a significant amount.
    pub fn encoded_bytes(&self) -> usize {
        let content = match self {
            Self::Store { request, devices } => {
                let devices = devices.iter().map(|device| device.len() + 4).sum::<usize>();
                devices + if let StoredRequest::New(request) = request { request.bytes() as usize } else { 0 }
            }
            Self::EndAttempt { failure, .. } | Self::Abandon { failure, .. } => failure.len(),
            Self::CreateRollout(request) => request.bytes() as usize,
            Self::ChangeRollout { change, .. } => change.encoded_len(),
            Self::Finish { result, .. } => result.bytes() as usize,
            Self::Hold { rule, .. } => rule.len(),
            _ => 0,
        };
        64 + content
    }

    pub(super) fn to_proto(&self) -> proto::DeviceCommandChange {
        let kind = match self {
            Self::Store { request, devices } => Kind::Store(proto::StoreDeviceCommands {
                request: Some(request.to_proto()),
                device_ids: devices.iter().map(CompactString::to_string).collect(),
            }),
            Self::Send { command, epoch, after } => Kind::Send(proto::SendDeviceCommand {
                command_id: command.0,
                epoch: epoch.0,
                after_attempt: after.0,
            }),
            Self::Start { command, attempt } => {
                Kind::Start(proto::StartDeviceCommand { command_id: command.0, attempt: attempt.0 })
            }
            Self::EndAttempt { command, attempt, not_executed, failure } => {
                Kind::EndAttempt(proto::EndCommandAttempt {
                    command_id: command.0,
                    attempt: attempt.0,
                    not_executed: *not_executed,
                    failure: failure.clone(),
                })
            }
            Self::Finish { command, result } => Kind::Finish(proto::FinishDeviceCommand {
                command_id: command.0,
                result: Some(result.to_proto()),
            }),
            Self::Hold { command, rule } => {
                Kind::Hold(proto::HoldDeviceCommand { command_id: command.0, rule: rule.to_string() })
            }
            Self::Cancel(command) => Kind::Cancel(command.0),
            Self::Expire(command) => Kind::Expire(command.0),
            Self::Forget { command, ended_before } => Kind::Forget(proto::ForgetDeviceCommand {
                command_id: command.0,
                ended_before_unix_ms: ended_before.0,
            }),
            Self::Withdraw(command) => Kind::Withdraw(command.0),
            Self::Abandon { command, attempt, failure } => Kind::Abandon(proto::AbandonDeviceCommand {
                command_id: command.0,
                attempt: attempt.0,
                failure: failure.clone(),
            }),
            Self::Retry(command) => Kind::Retry(command.0),
            Self::ForgetKeys => Kind::ForgetKeys(proto::ForgetSpentKeys {}),
            Self::CreateRollout(request) => Kind::CreateRollout(request.to_proto()),
            Self::ChangeRollout { rollout, change } => {
                Kind::ChangeRollout(proto::ChangeRollout { rollout_id: rollout.0, kind: Some(change.clone()) })
            }
        };
        proto::DeviceCommandChange { kind: Some(kind) }
    }

    pub(super) fn from_proto(message: proto::DeviceCommandChange) -> Result<Self, CodecError> {
        Ok(match message.kind.ok_or(CodecError::UnknownKind("a change of a device command"))? {
            Kind::Store(store) => Self::Store {
                request: StoredRequest::from_proto(store.request)?,
                devices: store.device_ids.into_iter().map(CompactString::from).collect(),
            },
            Kind::Send(send) => Self::Send {
                command: DeviceCommandId(send.command_id),
                epoch: Epoch(send.epoch),
                after: AttemptId(send.after_attempt),
            },
            Kind::Start(start) => {
                Self::Start { command: DeviceCommandId(start.command_id), attempt: AttemptId(start.attempt) }
            }
            Kind::EndAttempt(end) => Self::EndAttempt {
                command: DeviceCommandId(end.command_id),
                attempt: AttemptId(end.attempt),
                not_executed: end.not_executed,
                // Copy, so that the stored failure does not keep the whole entry's buffer alive.
                failure: Bytes::copy_from_slice(&end.failure),
            },
            Kind::Finish(finish) => Self::Finish {
                command: DeviceCommandId(finish.command_id),
                result: DeviceCommandResult::from_proto(
                    finish.result.ok_or(CodecError::Missing("the result of a device command"))?,
                )?,
            },
            Kind::Hold(hold) => {
                Self::Hold { command: DeviceCommandId(hold.command_id), rule: hold.rule.into() }
            }
            Kind::Cancel(command) => Self::Cancel(DeviceCommandId(command)),
            Kind::Expire(command) => Self::Expire(DeviceCommandId(command)),
            Kind::Forget(forget) => Self::Forget {
                command: DeviceCommandId(forget.command_id),
                ended_before: UnixMillis(forget.ended_before_unix_ms),
            },
            Kind::Withdraw(command) => Self::Withdraw(DeviceCommandId(command)),
            Kind::Abandon(end) => Self::Abandon {
                command: DeviceCommandId(end.command_id),
                attempt: AttemptId(end.attempt),
                failure: Bytes::copy_from_slice(&end.failure),
            },
            Kind::Retry(command) => Self::Retry(DeviceCommandId(command)),
            Kind::ForgetKeys(_) => Self::ForgetKeys,
            Kind::CreateRollout(request) => Self::CreateRollout(Box::new(DeviceCommandRequest::from_proto(request))),
            Kind::ChangeRollout(change) => Self::ChangeRollout {
                rollout: RolloutId(change.rollout_id),
                change: change.kind.ok_or(CodecError::UnknownKind("a change of a rollout"))?,
            },
        })
    }
}

/// Returns whether a change needs feature level 11.
pub(super) fn is_of_v0_4(message: &proto::DeviceCommandChange) -> bool {
    match &message.kind {
        Some(Kind::Store(store)) => {
            matches!(&store.request, Some(Request::NewRequest(request)) if request.options.is_some())
        }
        Some(
            Kind::Withdraw(_)
            | Kind::Abandon(_)
            | Kind::Retry(_)
            | Kind::ForgetKeys(_)
            | Kind::CreateRollout(_)
            | Kind::ChangeRollout(_),
        ) => true,
        _ => false,
    }
}


impl StoredRequest {
    fn to_proto(&self) -> Request {
        match self {
            Self::New(request) => Request::NewRequest(request.to_proto()),
            Self::SameAs(command) => Request::SameAs(command.0),
        }
    }

    fn from_proto(request: Option<Request>) -> Result<Self, CodecError> {
        Ok(match request.ok_or(CodecError::Missing("the request of device commands"))? {
            Request::NewRequest(request) => Self::New(Box::new(DeviceCommandRequest::from_proto(request))),
            Request::SameAs(command) => Self::SameAs(DeviceCommandId(command)),
        })
    }
}
