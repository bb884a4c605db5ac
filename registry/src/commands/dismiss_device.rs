//! The `DismissDevice` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto},
    model::{
        ids::{DeviceKey, Epoch, LogIndex},
        refusal::{CommandRefusal, RecordRefusal},
        state::{Applied, State},
    },
    view::writer::RowContent,
};

/// Acknowledges that a device is offline, so that it does not count as missing until its next
/// session has ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DismissDevice {
    pub device: DeviceKey,
    /// The epoch of the session that has ended. A delayed entry must not hide a later absence.
    pub epoch: Epoch,
}

impl fmt::Display for DismissDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "dismiss {}", self.device)
    }
}

impl LogCommand for DismissDevice {
    type Message = proto::DismissDevice;

    fn to_proto(&self) -> proto::DismissDevice {
        proto::DismissDevice { device: Some(device_key_to_proto(&self.device)), epoch: self.epoch.0 }
    }

    fn from_proto(message: proto::DismissDevice) -> Result<Self, CodecError> {
        Ok(Self { device: device_key_from_proto(message.device)?, epoch: Epoch(message.epoch) })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.founded()?;
        let entry = state.writer.find(&self.device);
        let row = entry.row().ok_or(RecordRefusal::Missing)?;
        if row.epoch == self.epoch && row.valid_session().is_none() {
            let content = RowContent { is_dismissed: true, ..RowContent::of(row) };
            state.writer.put(entry, &self.device, content);
        }
        Ok(Applied::default())
    }
}
