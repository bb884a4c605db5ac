//! The `DeleteDevice` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::{Expect, LogCommand};
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto},
    model::{
        event::{CloseCause, Event},
        ids::{DeviceKey, Etag, LogIndex},
        refusal::{CommandRefusal, RecordRefusal},
        state::{Applied, State},
    },
};

/// Deletes a device's record and ends its session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeleteDevice {
    pub device: DeviceKey,
    /// If set, the record must have this etag.
    pub etag: Option<Etag>,
}

impl fmt::Display for DeleteDevice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "delete record of {}", self.device)
    }
}

impl LogCommand for DeleteDevice {
    type Message = proto::DeleteDevice;

    fn to_proto(&self) -> proto::DeleteDevice {
        proto::DeleteDevice {
            device: Some(device_key_to_proto(&self.device)),
            etag: self.etag.map(|etag| etag.0),
        }
    }

    fn from_proto(message: proto::DeleteDevice) -> Result<Self, CodecError> {
        Ok(Self { device: device_key_from_proto(message.device)?, etag: message.etag.map(Etag) })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.founded()?;
        let entry = state.writer.find(&self.device);
        let row = entry.row().ok_or(RecordRefusal::Missing)?;
        self.etag.map_or(Expect::AnyRecord, Expect::Etag).check(Some(row.owner().etag()))?;
        let (device, profile) = (self.device.clone(), row.class.profile.clone());
        let mut events = Vec::with_capacity(2);
        if let Some(session) = row.valid_session() {
            let (device, profile) = (device.clone(), profile.clone());
            let (session, cause) = (session.reference(), CloseCause::Deleted);
            events.push(Event::Closed { device, session, profile, cause });
        }
        events.push(Event::Removed { device, profile });
        state.writer.remove(entry);
        Ok(Applied::with(events))
    }
}
