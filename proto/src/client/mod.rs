//! Calls devices from a service in Rust: over several nodes, with deadlines, and with retries where they are safe.
//!
//! The meaning of the failures, and an example of each call, are in
//! `docs/calling/calls.md`.

mod broadcast;
mod builder;
mod call_frames;
mod call_table;
mod calls;
mod deprecated;
mod error;
pub mod limits;
mod node_stream;
mod nodes;
mod retry;
mod retry_budget;
mod stream;

pub use broadcast::{BroadcastItem, BroadcastStream};
pub use builder::{BuildError, ClientBuilder};
pub use calls::Client;
pub use deprecated::*;
pub use error::CallError;
pub use retry::{RetryDecision, judge};
pub use retry_budget::RetryBudget;
pub use rollcall_transport::{Access, AccessFiles, IdentityFiles, TlsError};
pub use stream::CallStream;

/// The guide's examples compile.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/calling/rust.md")]
struct Guide;
