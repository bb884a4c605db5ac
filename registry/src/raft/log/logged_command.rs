//! A command paired with its encoded bytes.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use prost::Message;
use rollcall_proto::storage as proto;

use super::entry_codec::EntryCodecError;
use crate::{
    codec::{command_from_proto, command_to_proto, level_of},
    commands::Command,
    compact_bytes::compact_bytes,
    model::feature_level::FeatureLevel,
    raft::LeaderError,
};

/// A command and its encoding. Cheap to clone.
///
/// The proposing node encodes the command once, and the same bytes are written to every log. Each
/// other node decodes them once, on receipt.
#[derive(Clone)]
pub struct LoggedCommand {
    command: Arc<Command>,
    bytes: Bytes,
    level: FeatureLevel,
}

impl LoggedCommand {
    /// Encodes a locally proposed command.
    pub fn new(command: Arc<Command>) -> Self {
        let written = command_to_proto(&command);
        Self { command, bytes: written.encode_to_vec().into(), level: level_of(&written) }
    }

    /// Decodes a command received from a peer or read from the log. The bytes are retained through
    /// [`compact_bytes`].
    ///
    /// # Errors
    /// Fails if the command is corrupt or not supported by this version.
    pub fn read(bytes: Bytes) -> Result<Self, EntryCodecError> {
        let written = proto::Command::decode(bytes.clone())?;
        let level = level_of(&written);
        Ok(Self { command: Arc::new(command_from_proto(written)?), bytes: compact_bytes(bytes), level })
    }

    pub fn command(&self) -> &Command {
        &self.command
    }

    /// Fails if the command requires a higher feature level than `cluster`.
    pub(crate) fn check_level(&self, cluster: FeatureLevel) -> Result<(), LeaderError> {
        let command = self.level;
        if command > cluster { Err(LeaderError::AboveLevel { command, cluster }) } else { Ok(()) }
    }

    /// Returns the encoded `rollcall.storage.v1.Command`.
    pub fn bytes(&self) -> &Bytes {
        &self.bytes
    }
}

impl From<Command> for LoggedCommand {
    fn from(command: Command) -> Self {
        Self::new(Arc::new(command))
    }
}

impl PartialEq for LoggedCommand {
    fn eq(&self, other: &Self) -> bool {
        self.command == other.command
    }
}

impl Eq for LoggedCommand {}

impl fmt::Debug for LoggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

impl fmt::Display for LoggedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.command.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::Sweep;

    #[test]
    fn decoded_command_does_not_retain_message_buffer() -> Result<(), EntryCodecError> {
        let command = LoggedCommand::from(Command::Sweep(Sweep { rows: Vec::new() }));
        let message = Bytes::from([command.bytes(), &[0; 8_000][..]].concat());
        let read = LoggedCommand::read(message.slice(..command.bytes().len()))?;
        assert!(message.is_unique());
        assert_eq!(read, command);
        Ok(())
    }
}
