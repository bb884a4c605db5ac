//! The replicated state machine and its data types.
//!
//! This module is deterministic: it reads no clock, performs no I/O and uses no randomness, so
//! replicas that apply the same entries reach the same state. [`state::State`] is the root. It is
//! modified by [`crate::commands`] and read through [`crate::view`].

pub mod admission;
pub mod device_command;
pub mod enrolment;
pub mod event;
pub mod feature_level;
pub mod ids;
pub mod invariants;
pub mod node;
pub mod policy;
pub mod profile;
pub mod record;
pub mod refusal;
pub mod response;
pub mod session_end;
mod sharded_map;
pub mod snapshot;
pub mod state;
