//! The `RemoveExpired` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto},
    limits::LOG_ENTRY_BYTES,
    model::{
        event::Event,
        ids::{DeviceKey, LogIndex, UnixMillis},
        policy::RegistrationMode,
        refusal::CommandRefusal,
        session_end::Ending,
        state::{Applied, State},
    },
    view::writer::{RowContent, Writer},
};

/// Removes each listed record that is not administrator-owned and whose device has had no session
/// since `cutoff`.
///
/// Nothing is removed while the registration mode is `known`, because a removed device could not
/// attach again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RemoveExpired {
    /// Records used at or after this time are kept.
    pub cutoff: UnixMillis,
    /// The proposer's wall-clock time. Stored as the disconnect time of records that have none.
    pub at: UnixMillis,
    /// The candidates, at most [`crate::limits::GC_ROWS`].
    pub devices: Vec<DeviceKey>,
}

impl fmt::Display for RemoveExpired {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "remove {} expired records", self.devices.len())
    }
}

impl LogCommand for RemoveExpired {
    type Message = proto::RemoveExpired;
    const MAX_BYTES: usize = LOG_ENTRY_BYTES;

    fn to_proto(&self) -> proto::RemoveExpired {
        proto::RemoveExpired {
            cutoff_unix_ms: self.cutoff.0,
            at_unix_ms: self.at.0,
            devices: self.devices.iter().map(device_key_to_proto).collect(),
        }
    }

    fn from_proto(message: proto::RemoveExpired) -> Result<Self, CodecError> {
        let devices = message.devices.into_iter().map(|device| device_key_from_proto(Some(device)));
        Ok(Self {
            cutoff: UnixMillis(message.cutoff_unix_ms),
            at: UnixMillis(message.at_unix_ms),
            devices: devices.collect::<Result<_, _>>()?,
        })
    }

    /// Checks each record again, because its device may have reconnected since the leader's scan.
    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        if state.founded()?.settings.registration_policy.registration == RegistrationMode::Known {
            return Ok(Applied::default());
        }
        let events = self.devices.iter().filter_map(|device| self.remove(&mut state.writer, device));
        Ok(Applied::with(events.collect()))
    }
}

impl RemoveExpired {
    fn remove(&self, writer: &mut Writer, device: &DeviceKey) -> Option<Event> {
        // Cap the cutoff at `self.at`. This entry stores `self.at` in records without a disconnect
        // time, and a duplicate of the entry must not then remove those records.
        let cutoff = self.cutoff.min(self.at);
        let entry = writer.find(device);
        let row = entry.row()?;
        match row.unused_since()? {
            UnixMillis(0) => {
                let content = RowContent::of(row).closed(self.at, Ending::default());
                writer.put(entry, device, content);
                None
            }
            since if since < cutoff => {
                let profile = row.class.profile.clone();
                writer.remove(entry);
                Some(Event::Removed { device: device.clone(), profile })
            }
            _ => None,
        }
    }
}
