//! The commands in the Raft log. Each has its own module with its fields, encoding and effect on
//! the state.
//!
//! Applying a command must be deterministic: it may not read a clock, generate random numbers or
//! perform I/O. Timestamps, ids and random values are chosen by the proposer and carried as fields.
//!
//! # Adding a command
//! Add a message and a `Kind` to `rollcall/storage/v1/log.proto`, a module here, and a line to the
//! `commands!` invocation below.
//!
//! Older versions cannot decode a new command, and would drop a new field from their snapshots.
//! A new command therefore declares its feature level in `LEVEL`, and a new field is gated in
//! `level_of`. Add the level to `model/feature_level.rs` and to `docs/reference/cluster.md`.

use std::fmt;

use rollcall_proto::storage::{self as proto, command::Kind};

use crate::{
    codec::CodecError,
    limits::BATCH_BYTES,
    model::{
        feature_level::FeatureLevel,
        ids::LogIndex,
        refusal::CommandRefusal,
        state::{Applied, State},
    },
};

pub use batch::{ChangeKind, OpenSession, SessionChange};
pub use change_device_commands::{DeviceCommandChange, RolloutChange, StoredRequest};
pub use change_device_in_groups::DeviceChange;
pub use expect::Expect;
pub use found_cluster::FoundingMember;
pub use node_down::NodeDownReason;

mod expect;

/// The variant of [`Kind`] that each command is written as.
mod kind {
    pub(super) use super::Kind::{PackedBatch as Batch, *};
}

/// The encoding and behaviour of one command type.
pub(crate) trait LogCommand: Sized + fmt::Display {
    /// The protobuf message written to the log.
    type Message;

    /// The feature level from which this version proposes the command. Only the commands with which
    /// a node registers and stops have a level below the default.
    const LEVEL: FeatureLevel = FeatureLevel::OLDEST;

    /// The maximum encoded size. Data that a command stores must fit in one snapshot record; a
    /// command that modifies many records may raise this to a whole log entry.
    const MAX_BYTES: usize = BATCH_BYTES;

    fn to_proto(&self) -> Self::Message;

    /// Decodes the command, validating only its structure. Semantic checks belong in
    /// [`Self::apply`], because a node that fails to decode an entry stops.
    fn from_proto(message: Self::Message) -> Result<Self, CodecError>;

    /// Applies the command. Must produce the same result on every node, and must leave the state
    /// unchanged when it returns an error.
    fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal>;

    /// Returns the feature level that `message` requires, given the fields that it uses.
    fn level_of(_message: &Self::Message) -> FeatureLevel {
        Self::LEVEL
    }
}

/// Declares the command modules and generates the [`Command`] enum and its dispatch functions.
macro_rules! commands {
    ($($(#[$doc:meta])* $name:ident in $module:ident;)*) => {
        $(mod $module;)*
        $(pub use $module::$name;)*

        /// A change to the registry, replicated through the Raft log.
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub enum Command {
            $($(#[$doc])* $name($name),)*
        }

        $(impl From<$name> for Command {
            fn from(command: $name) -> Self {
                Self::$name(command)
            }
        })*

        /// Encodes `command` for the log.
        pub fn command_to_proto(command: &Command) -> proto::Command {
            let kind = match command {
                $(Command::$name(command) => kind::$name(command.to_proto()),)*
            };
            proto::Command { kind: Some(kind) }
        }

        /// Decodes a command from the log.
        ///
        /// # Errors
        /// Fails if the message is corrupt or this version does not support the command. The caller
        /// must not skip the entry.
        pub fn command_from_proto(command: proto::Command) -> Result<Command, CodecError> {
            Ok(match command.kind.ok_or(CodecError::UnknownKind("a command"))? {
                Kind::Batch(message) => Command::Batch(batch::by_change::read(message)?),
                $(kind::$name(message) => Command::$name($name::from_proto(message)?),)*
            })
        }

        /// Returns the feature level that the cluster must have reached before `command` is proposed.
        pub fn level_of(command: &proto::Command) -> FeatureLevel {
            match &command.kind {
                $(Some(kind::$name(message)) => $name::level_of(message),)*
                Some(Kind::Batch(_)) | None => FeatureLevel::FIRST,
            }
        }

        impl Command {
            /// Returns the maximum encoded size allowed for this command.
            pub(crate) fn max_bytes(&self) -> usize {
                match self {
                    $(Self::$name(_) => $name::MAX_BYTES,)*
                }
            }

            pub(crate) fn apply(&self, state: &mut State, index: LogIndex) -> Result<Applied, CommandRefusal> {
                match self {
                    $(Self::$name(command) => command.apply(state, index),)*
                }
            }
        }

        impl fmt::Display for Command {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self {
                    $(Self::$name(command) => command.fmt(f),)*
                }
            }
        }
    };
}

commands! {
    /// Initializes the cluster. The first command in every log.
    FoundCluster in found_cluster;
    /// Assigns an id to a joining node.
    AdmitNode in admit_node;
    /// Begins a node's incarnation, at startup or after its lease lapsed.
    NodeUp in node_up;
    /// Ends a node's incarnation, because it stopped or its lease lapsed.
    NodeDown in node_down;
    /// Marks a node as draining, so that it accepts no new devices or calls.
    NodeDraining in node_draining;
    /// Opens, updates and closes sessions on behalf of one node.
    Batch in batch;
    /// Removes a node permanently.
    RemoveNode in remove_node;
    /// Allows or forbids a node to join.
    SetAdmission in set_admission;
    /// Sets whether a node may be promoted to voter automatically.
    SetSuffrage in set_suffrage;
    /// Creates or updates a device's record.
    PutDevice in put_device;
    /// Deletes a device's record.
    DeleteDevice in delete_device;
    /// Changes the registration mode and the record TTL.
    SetPolicy in set_policy;
    /// Replaces a group's policy.
    SetGroupPolicy in set_group_policy;
    /// Replaces the stored access rules.
    SetAccessRules in set_access_rules;
    /// Stores an enrolment token.
    InviteDevice in invite_device;
    /// Consumes one use of an enrolment token and binds a device to its key.
    EnrolDevice in enrol_device;
    /// Revokes an enrolment token or a device's key.
    RevokeEnrolment in revoke_enrolment;
    /// Raises the cluster's feature level.
    RaiseLevel in raise_level;
    /// Removes the records of devices that have been disconnected for longer than the record TTL.
    RemoveExpired in remove_expired;
    /// Closes sessions whose holder is down.
    Sweep in sweep;
    /// Creates device commands and advances their state.
    ChangeDeviceCommands in change_device_commands;
    /// Records the zone of a node.
    SetZone in set_zone;
    /// Changes a device only if it belongs to no group outside a given set.
    ChangeDeviceInGroups in change_device_in_groups;
    /// Acknowledges that a device is offline.
    DismissDevice in dismiss_device;
    /// Creates, rotates or revokes a static token.
    PutToken in put_token;
}
