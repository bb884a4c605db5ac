//! Conversions between model types and their on-disk messages (`rollcall.storage.v1`).
//!
//! This module covers snapshot records and fields shared by several commands. Each command's own
//! encoding is defined next to the command.
//!
//! Decoding validates the constraints that protobuf cannot express, and never panics on any input.

mod device_rows;
mod error;
mod fields;
mod profile;
mod session_end;
mod snapshot_rows;

pub use crate::commands::{command_from_proto, command_to_proto, level_of};
pub(crate) use device_rows::*;
pub use error::CodecError;
pub(crate) use fields::*;
pub(crate) use profile::{labels_from_proto, labels_to_proto};
pub use profile::{profile_from_proto, profile_to_proto};
pub(crate) use session_end::{end_reason_to_proto, ending_from_proto};
pub(crate) use snapshot_rows::*;
