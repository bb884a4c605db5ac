//! `rollcall.v1.CommandService`: device commands and rollouts.

mod convert;
mod rollouts;
pub(super) mod service;
pub(super) mod survey;
mod watch;
