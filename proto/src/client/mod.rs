//! A Rust client for calling devices, with failover between nodes, deadlines and safe retries.
//!
//! Create a [`Client`] with [`Client::builder`], then use one of its ways to call devices:
//!
//! - [`Client::invoke`] makes one call, and retries it if that is safe.
//! - [`Client::stream`] multiplexes many calls over one stream, at a lower cost per call.
//! - [`Client::stream_reply`] reads a reply as the device produces it.
//! - [`Client::tunnel`] exchanges bytes with a TCP port of a device.
//! - [`Client::broadcast`] calls every matching device.
//!
//! Every failure is a [`CallError`], whose outcome reports whether the device may have executed the
//! call. See `docs/calling/calls.md` for the meaning of each failure, and `docs/calling/grpc.md`
//! for examples.

mod broadcast;
mod builder;
mod call_frames;
mod call_table;
mod calls;
mod catch_up;
mod compression;
mod error;
pub mod limits;
mod node_stream;
mod nodes;
mod reply_stream;
mod retry;
mod retry_budget;
mod stream;
mod unary;

pub use broadcast::{BroadcastItem, BroadcastStream};
pub use builder::{BuildError, ClientBuilder};
pub use calls::Client;
pub use error::CallError;
pub use reply_stream::{ReplyStream, TunnelWriter};
#[doc(hidden)]
pub use reply_stream::{StreamChannel, StreamResponse};
pub use retry::{RetryDecision, judge};
pub use retry_budget::RetryBudget;
pub use rollcall_transport::{Access, AccessFiles, IdentityFiles, TlsError};
pub use stream::CallStream;

/// Compiles the examples in the guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/calling/rust.md")]
struct Guide;
