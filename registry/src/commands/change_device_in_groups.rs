//! The `ChangeDeviceInGroups` command, for administrators whose permissions are limited to certain
//! groups.

use std::fmt;

use compact_str::CompactString;
use rollcall_proto::storage::{self as proto, change_device_in_groups::Change};

use super::{DeleteDevice, DismissDevice, InviteDevice, LogCommand, PutDevice, RevokeEnrolment, batch::close::close};
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto},
    model::{
        ids::{DeviceKey, Epoch, LogIndex, UnixMillis},
        refusal::{CommandRefusal, RecordRefusal},
        session_end::EndReason,
        state::{Applied, State},
    },
};

/// Applies `change` only if the device belongs to no group outside `groups`.
///
/// A node authorizes a request against its own replica, and the device may move to another group
/// before the entry is applied. This entry repeats the condition at apply time, which makes the
/// check and the change atomic.
///
/// A duplicate entry passes the check, because `groups` includes the groups that the change
/// assigns.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeDeviceInGroups {
    /// The device whose record and key are checked.
    pub device: DeviceKey,
    /// The groups for which the administrator was authorized.
    pub groups: Vec<CompactString>,
    pub change: DeviceChange,
}

/// An administrative change to one device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum DeviceChange {
    /// Creates or updates the record.
    Put(PutDevice),
    /// Deletes the record.
    Delete(DeleteDevice),
    /// Stores an enrolment token.
    Invite(InviteDevice),
    /// Revokes the device's key.
    Revoke(RevokeEnrolment),
    /// Acknowledges that the device is offline.
    Dismiss(DismissDevice),
    /// Ends the session with the given epoch, if it is still open.
    Disconnect {
        epoch: Epoch,
        /// The proposer's wall-clock time.
        at: UnixMillis,
    },
}

impl fmt::Display for ChangeDeviceInGroups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.change {
            DeviceChange::Put(put) => put.fmt(f)?,
            DeviceChange::Delete(delete) => delete.fmt(f)?,
            DeviceChange::Invite(invite) => invite.fmt(f)?,
            DeviceChange::Revoke(revoke) => revoke.fmt(f)?,
            DeviceChange::Dismiss(dismiss) => dismiss.fmt(f)?,
            DeviceChange::Disconnect { epoch, .. } => write!(f, "end session {epoch} of {}", self.device)?,
        }
        write!(f, " within {} groups", self.groups.len())
    }
}

impl LogCommand for ChangeDeviceInGroups {
    type Message = proto::ChangeDeviceInGroups;

    fn to_proto(&self) -> proto::ChangeDeviceInGroups {
        let change = match &self.change {
            DeviceChange::Put(put) => Change::Put(put.to_proto()),
            DeviceChange::Delete(delete) => Change::Delete(delete.to_proto()),
            DeviceChange::Invite(invite) => Change::Invite(invite.to_proto()),
            DeviceChange::Revoke(revoke) => Change::Revoke(revoke.to_proto()),
            DeviceChange::Dismiss(dismiss) => Change::Dismiss(dismiss.to_proto()),
            DeviceChange::Disconnect { epoch, at } => {
                Change::Disconnect(proto::EndSession { epoch: epoch.0, at_unix_ms: at.0 })
            }
        };
        proto::ChangeDeviceInGroups {
            device: Some(device_key_to_proto(&self.device)),
            groups: self.groups.iter().map(CompactString::to_string).collect(),
            change: Some(change),
        }
    }

    fn from_proto(message: proto::ChangeDeviceInGroups) -> Result<Self, CodecError> {
        let change = match message.change.ok_or(CodecError::UnknownKind("a change of a device"))? {
            Change::Put(put) => DeviceChange::Put(PutDevice::from_proto(put)?),
            Change::Delete(delete) => DeviceChange::Delete(DeleteDevice::from_proto(delete)?),
            Change::Invite(invite) => DeviceChange::Invite(InviteDevice::from_proto(invite)?),
            Change::Revoke(revoke) => DeviceChange::Revoke(RevokeEnrolment::from_proto(revoke)?),
            Change::Dismiss(dismiss) => DeviceChange::Dismiss(DismissDevice::from_proto(dismiss)?),
            Change::Disconnect(end) => {
                DeviceChange::Disconnect { epoch: Epoch(end.epoch), at: UnixMillis(end.at_unix_ms) }
            }
        };
        let groups = message.groups.into_iter().map(Into::into).collect();
        Ok(Self { device: device_key_from_proto(message.device)?, groups, change })
    }

    fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal> {
        let is_covered = |groups: &[CompactString]| groups.iter().all(|group| self.groups.contains(group));
        let key = state.founded()?.settings.enrolments.devices.get(&self.device);
        let key_is_covered = key.is_none_or(|key| is_covered(&key.groups));
        // A device without groups can join any group, so the check always fails for it.
        let record_is_covered =
            state.writer.find(&self.device).row().is_none_or(|row| {
                !row.class.profile.groups.is_empty() && is_covered(&row.class.profile.groups)
            });
        if !(key_is_covered && record_is_covered) {
            return Err(RecordRefusal::GroupsChanged.into());
        }
        match &self.change {
            DeviceChange::Put(put) => put.apply(state, index),
            DeviceChange::Delete(delete) => delete.apply(state, index),
            DeviceChange::Invite(invite) => invite.apply(state, index),
            DeviceChange::Revoke(revoke) => revoke.apply(state, index),
            DeviceChange::Dismiss(dismiss) => dismiss.apply(state, index),
            DeviceChange::Disconnect { epoch, at } => {
                let closed = close(&mut state.writer, &self.device, *epoch, *at, EndReason::Operator.into()).ok().flatten();
                Ok(Applied::with(closed.into_iter().collect()))
            }
        }
    }
}
