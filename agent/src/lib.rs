//! The Rust library for Rollcall devices.
//!
//! An [`Agent`] connects a device to a Rollcall cluster and runs a [`Handler`] for each call that
//! the device receives. It reconnects with backoff, moves to another node when its node drains, and
//! resends results that a broken connection may have lost. The wire protocol is described in
//! `docs/devices/protocol.md`; the logic shared with nodes is in `rollcall-session`.
//!
//! # Examples
//!
//! A device with one action:
//!
//! ```no_run
//! use rollcall_agent::{Agent, Call, Reply};
//!
//! #[tokio::main]
//! async fn main() {
//!     let agent = Agent::builder(["http://127.0.0.1:7401", "http://127.0.0.1:7411"])
//!         .device("phone-1")
//!         .group("sign")
//!         .label("site", "hz1")
//!         .capacity(4)
//!         .action("echo", |call: Call| async move { Ok(Reply::from(call.payload)) })
//!         .start();
//!     tokio::signal::ctrl_c().await.ok();
//!     agent.shutdown().await;
//! }
//! ```
//!
//! A device can also publish events, with [`AgentHandle::emit`] or, from a handler, [`Call::emit`].
//!
//! It calls services with [`AgentHandle::client`].
//!
//! Use a [`Site`] to run several devices over one connection:
//!
//! ```no_run
//! # use rollcall_agent::{Call, Device, Reply, Site};
//! # async fn run() {
//! let phone = |id: &str| {
//!     Device::new(id)
//!         .group("sign")
//!         .action("echo", |call: Call| async move { Ok(Reply::from(call.payload)) })
//! };
//! let site = Site::builder(["http://127.0.0.1:7401"])
//!     .device(phone("phone-1"))
//!     .device(phone("phone-2"))
//!     .start();
//! # site.shutdown().await;
//! # }
//! ```
//!
//! For TLS and credentials, see [`AgentBuilder::access`] and [`enrol`].

#![warn(missing_docs)]

mod agent;
mod call;
pub mod cli;
mod compression;
mod core;
mod device;
mod enrolment;
mod event;
mod handler;
pub mod handlers;
mod labels;
pub mod limits;
mod outbox;
mod platform;
mod report;
mod service_client;
mod site;
mod state;
mod stats;
mod streaming;
mod worker;

pub use agent::{Agent, AgentBuilder, AgentHandle};
pub use call::{Call, HandlerError, Reply};
pub use device::{Device, InvalidDevice};
pub use enrolment::{EnrolError, Enrolment, enrol};
pub use event::{EmitError, Emitter, Event};
pub use handler::Handler;
pub use labels::Labels;
pub use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse, Outcome, Reason},
    client::CallError,
    device::CloseCode,
};
pub use rollcall_transport::{Access, AccessFiles, DeviceKey, HttpProxies, IdentityFiles, TlsError};
pub use service_client::ServiceClient;
pub use site::{Site, SiteBuilder, SiteHandle};
pub use state::{AgentState, StopReason};
pub use stats::ConnectionStats;

/// Compiles the examples in the guide as doctests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/devices/rust.md")]
struct Guide;
