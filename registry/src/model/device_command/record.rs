//! Encoding of device commands in the log and in snapshots.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use rollcall_proto::storage::{self as proto, device_command_result::Kind};

use super::{
    Attempt, DeviceCommand, DeviceCommandRequest, DeviceCommandResult, DeviceCommandState,
    rollout::{Rollout, RolloutStatus},
};
use crate::{
    codec::{CodecError, labels_from_proto, labels_to_proto},
    model::ids::{
        AttemptId, DeviceCommandId, Epoch, Incarnation, InstanceId, LogIndex, NodeId, RolloutId, UnixMillis,
    },
};

impl DeviceCommandRequest {
    pub(crate) fn to_proto(&self) -> proto::DeviceCommandRequest {
        proto::DeviceCommandRequest {
            namespace: self.namespace.to_string(),
            group: self.group.to_string(),
            action: self.action.to_string(),
            key: self.key.to_string(),
            payload: self.payload.clone(),
            content_type: self.content_type.to_string(),
            metadata: labels_to_proto(&self.metadata),
            timeout_ms: self.timeout.map_or(0, |timeout| {
                // 0 means that no timeout is set.
                u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1)
            }),
            max_attempts: self.max_attempts,
            create_time_unix_ms: self.created_at.0,
            expire_time_unix_ms: self.expires_at.0,
            sender: self.sender.to_string(),
            sender_address: self.sender_address.to_string(),
            options: self.options,
        }
    }

    pub(crate) fn from_proto(message: proto::DeviceCommandRequest) -> Self {
        Self {
            namespace: message.namespace.into(),
            group: message.group.into(),
            action: message.action.into(),
            key: message.key.into(),
            payload: copied(&message.payload),
            content_type: message.content_type.into(),
            metadata: labels_from_proto(message.metadata),
            timeout: (message.timeout_ms != 0).then(|| Duration::from_millis(message.timeout_ms)),
            max_attempts: message.max_attempts,
            created_at: UnixMillis(message.create_time_unix_ms),
            expires_at: UnixMillis(message.expire_time_unix_ms),
            sender: message.sender.into(),
            sender_address: message.sender_address.into(),
            options: message.options,
        }
    }
}

impl DeviceCommandResult {
    pub(crate) fn to_proto(&self) -> proto::DeviceCommandResult {
        let kind = match self {
            Self::Response(message) => Kind::Response(message.clone()),
            Self::Failure(message) => Kind::Failure(message.clone()),
        };
        proto::DeviceCommandResult { kind: Some(kind) }
    }

    pub(crate) fn from_proto(message: proto::DeviceCommandResult) -> Result<Self, CodecError> {
        Ok(match message.kind.ok_or(CodecError::UnknownKind("a result"))? {
            Kind::Response(message) => Self::Response(copied(&message)),
            Kind::Failure(message) => Self::Failure(copied(&message)),
        })
    }
}

/// Copies `bytes` out of the entry's buffer. Commands are long-lived, and one of them must not keep
/// a whole entry alive.
fn copied(bytes: &Bytes) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

impl DeviceCommand {
    /// Encodes the command as a snapshot record. `request` is the number of its request record.
    pub(crate) fn to_record(&self, request: u32) -> proto::DeviceCommandRecord {
        proto::DeviceCommandRecord {
            command_id: self.id.0,
            device_id: self.device.to_string(),
            request,
            state: self.state.to_proto().into(),
            attempts: self.attempts,
            last_attempt: self.last_attempt.as_ref().map(|attempt| attempt.to_proto()),
            end_time_unix_ms: self.ended_at.0,
            result: self.result.as_ref().map(|result| result.to_proto()),
            held_by: self.held_by.as_deref().unwrap_or_default().to_owned(),
            withdrawn: self.is_withdrawn,
            retry: self.is_retry,
        }
    }

    /// Decodes a snapshot record. `requests` holds the request records that preceded it.
    pub(crate) fn from_record(
        record: proto::DeviceCommandRecord,
        requests: &[Arc<DeviceCommandRequest>],
    ) -> Result<Self, CodecError> {
        let request = requests.get(record.request as usize);
        let unknown = CodecError::BadValue { field: "a command's request", value: record.request.into() };
        let state = DeviceCommandState::from_proto(record.state)?;
        Ok(Self {
            id: DeviceCommandId(record.command_id),
            device: record.device_id.into(),
            request: Arc::clone(request.ok_or(unknown)?),
            state,
            attempts: record.attempts,
            last_attempt: record.last_attempt.map(|attempt| Box::new(Attempt::from_proto(&attempt))),
            ended_at: UnixMillis(record.end_time_unix_ms),
            result: record.result.map(DeviceCommandResult::from_proto).transpose()?.map(Box::new),
            held_by: Some(record.held_by).filter(|rule| !rule.is_empty()).map(Arc::from),
            is_withdrawn: record.withdrawn,
            is_retry: record.retry,
        })
    }
}

impl Attempt {
    fn to_proto(self) -> proto::DeviceCommandAttempt {
        proto::DeviceCommandAttempt {
            attempt: self.id.0,
            epoch: self.epoch.0,
            node_id: self.node.0,
            incarnation: self.incarnation.0,
            send_time_unix_ms: self.sent_at.0,
            start_time_unix_ms: self.started_at.0,
            instance: self.instance.0,
            first_send_time_unix_ms: self.first_sent_at.0,
        }
    }

    fn from_proto(message: &proto::DeviceCommandAttempt) -> Self {
        Self {
            id: AttemptId(message.attempt),
            epoch: Epoch(message.epoch),
            node: NodeId(message.node_id),
            incarnation: Incarnation(message.incarnation),
            sent_at: UnixMillis(message.send_time_unix_ms),
            started_at: UnixMillis(message.start_time_unix_ms),
            instance: InstanceId(message.instance),
            first_sent_at: UnixMillis(message.first_send_time_unix_ms),
        }
    }
}

impl DeviceCommandState {
    pub(super) fn to_proto(self) -> proto::DeviceCommandState {
        match self {
            Self::Queued => proto::DeviceCommandState::Queued,
            Self::Sent => proto::DeviceCommandState::Sent,
            Self::Running => proto::DeviceCommandState::Running,
            Self::Succeeded => proto::DeviceCommandState::Succeeded,
            Self::Failed => proto::DeviceCommandState::Failed,
            Self::Unanswered => proto::DeviceCommandState::Unanswered,
            Self::Expired => proto::DeviceCommandState::Expired,
            Self::Cancelled => proto::DeviceCommandState::Cancelled,
        }
    }

    pub(super) fn from_proto(state: i32) -> Result<Self, CodecError> {
        Ok(match proto::DeviceCommandState::try_from(state) {
            Ok(proto::DeviceCommandState::Queued) => Self::Queued,
            Ok(proto::DeviceCommandState::Sent) => Self::Sent,
            Ok(proto::DeviceCommandState::Running) => Self::Running,
            Ok(proto::DeviceCommandState::Succeeded) => Self::Succeeded,
            Ok(proto::DeviceCommandState::Failed) => Self::Failed,
            Ok(proto::DeviceCommandState::Unanswered) => Self::Unanswered,
            Ok(proto::DeviceCommandState::Expired) => Self::Expired,
            Ok(proto::DeviceCommandState::Cancelled) => Self::Cancelled,
            Ok(proto::DeviceCommandState::Unspecified) | Err(_) => {
                return Err(CodecError::UnknownKind("a state of a command"));
            }
        })
    }
}

impl Rollout {
    pub(crate) fn to_record(&self) -> proto::RolloutRecord {
        proto::RolloutRecord {
            rollout_id: self.id.0,
            request: Some(self.request.to_proto()),
            plan: Some(self.plan.clone()),
            status: self.status.into(),
            counts: Some(self.counts),
            progress: Some(self.progress),
            revision: self.revision.0,
        }
    }

    pub(crate) fn from_record(record: proto::RolloutRecord) -> Result<Self, CodecError> {
        let request = record.request.ok_or(CodecError::Missing("the request of a rollout"))?;
        let status = RolloutStatus::try_from(record.status);
        Ok(Self {
            id: RolloutId(record.rollout_id),
            request: DeviceCommandRequest::from_proto(request),
            plan: record.plan.unwrap_or_default(),
            status: status.map_err(|_| CodecError::UnknownKind("a status of a rollout"))?,
            counts: record.counts.unwrap_or_default(),
            progress: record.progress.unwrap_or_default(),
            revision: LogIndex(record.revision),
        })
    }
}
