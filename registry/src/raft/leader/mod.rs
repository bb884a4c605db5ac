//! The leader's background tasks, and the client through which any node sends requests to the
//! leader.

pub(super) mod client;
mod command_expiry;
mod gc;
mod rpc;
pub(super) mod tasks;
