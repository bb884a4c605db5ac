//! The `Sweep` command.

use std::fmt;

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::{CodecError, device_key_from_proto, device_key_to_proto},
    limits::LOG_ENTRY_BYTES,
    model::{
        ids::{DeviceKey, Epoch, LogIndex},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
    view::writer::{RowContent, Writer},
};

/// Closes each listed session whose holder is down, so that rows do not refer to old incarnations
/// indefinitely.
///
/// No events are emitted, because watchers were notified when the incarnation ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sweep {
    /// The device and epoch of each session, at most [`crate::limits::GC_ROWS`].
    pub rows: Vec<(DeviceKey, Epoch)>,
}

impl fmt::Display for Sweep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sweep {} sessions", self.rows.len())
    }
}

impl LogCommand for Sweep {
    type Message = proto::Sweep;
    const MAX_BYTES: usize = LOG_ENTRY_BYTES;

    fn to_proto(&self) -> proto::Sweep {
        let row = |(device, epoch): &(DeviceKey, Epoch)| proto::SweptRow {
            device: Some(device_key_to_proto(device)),
            epoch: epoch.0,
        };
        proto::Sweep { rows: self.rows.iter().map(row).collect() }
    }

    fn from_proto(message: proto::Sweep) -> Result<Self, CodecError> {
        let row = |row: proto::SweptRow| Ok((device_key_from_proto(row.device)?, Epoch(row.epoch)));
        Ok(Self { rows: message.rows.into_iter().map(row).collect::<Result<_, CodecError>>()? })
    }

    fn apply(&self, state: &mut State, _index: LogIndex) -> Result<Applied, CommandRefusal> {
        state.founded()?;
        for (device, epoch) in &self.rows {
            close(&mut state.writer, device, *epoch);
        }
        Ok(Applied::default())
    }
}

fn close(writer: &mut Writer, device: &DeviceKey, epoch: Epoch) {
    let entry = writer.find(device);
    let Some(row) = entry.row().filter(|row| row.epoch == epoch) else { return };
    let Some(holder) = row.class.holder.as_deref().filter(|holder| !holder.is_up()) else { return };
    let content = RowContent::of(row).closed(holder.ended_at(), holder.end_reason().into());
    writer.put(entry, device, content);
}
