//! The `ChangeDeviceCommands` entry, which creates device commands and advances their state. Each
//! change is applied or ignored individually.

mod apply;
mod change;
#[cfg(test)]
mod tests;

use std::{fmt, sync::Arc};

use rollcall_proto::storage as proto;

use super::LogCommand;
use crate::{
    codec::CodecError,
    limits::{EPOCH_POSITION_BITS, LOG_ENTRY_BYTES},
    model::{
        feature_level::FeatureLevel,
        ids::{LogIndex, UnixMillis},
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

pub use change::{DeviceCommandChange, RolloutChange, StoredRequest};

/// Device command changes collected by one node. Idempotent.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeDeviceCommands {
    /// The proposer's wall-clock time.
    pub at: UnixMillis,
    /// The changes in order, affecting at most [`crate::limits::COMMANDS_PER_ENTRY`] commands in
    /// total.
    pub changes: Vec<DeviceCommandChange>,
}

impl fmt::Display for ChangeDeviceCommands {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "change {} device commands", self.commands())
    }
}

impl LogCommand for ChangeDeviceCommands {
    type Message = proto::ChangeDeviceCommands;
    const MAX_BYTES: usize = LOG_ENTRY_BYTES;

    fn to_proto(&self) -> proto::ChangeDeviceCommands {
        proto::ChangeDeviceCommands {
            at_unix_ms: self.at.0,
            changes: self.changes.iter().map(DeviceCommandChange::to_proto).collect(),
        }
    }

    fn from_proto(message: proto::ChangeDeviceCommands) -> Result<Self, CodecError> {
        // `collect` would reuse the allocation of the much larger messages, and the log's cache would
        // retain it.
        let mut changes = Vec::with_capacity(message.changes.len());
        for change in message.changes {
            changes.push(DeviceCommandChange::from_proto(change)?);
        }
        Ok(Self { at: UnixMillis(message.at_unix_ms), changes })
    }

    fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal> {
        let cluster = state.founded()?.clone();
        let commands = self.commands();
        if commands > 1 << EPOCH_POSITION_BITS {
            return Err(CommandRefusal::BatchTooLarge { changes: commands as u64 });
        }
        let tables = Arc::clone(state.writer.tables());
        let mut table = tables.device_commands.write();
        let mut context = apply::Context::new(&tables, &state.nodes, &cluster, index, self.at);
        for change in &self.changes {
            context.apply(&mut table, change);
        }
        Ok(Applied::with(context.into_events(&table)))
    }

    fn level_of(message: &proto::ChangeDeviceCommands) -> FeatureLevel {
        if message.changes.iter().any(change::is_of_v0_4) { FeatureLevel::V0_4 } else { Self::LEVEL }
    }
}

impl ChangeDeviceCommands {
    /// Returns the maximum number of commands that this entry affects.
    fn commands(&self) -> usize {
        self.changes.iter().map(DeviceCommandChange::commands).sum()
    }
}
