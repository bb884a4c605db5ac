//! The replicated registry of devices, sessions and nodes.
//!
//! The registry records which devices exist and which node holds each device's session, along with
//! cluster-wide settings and device commands. It is replicated with Raft, and every node keeps a
//! full copy in memory, so routing a call never requires a network round trip. Device connections
//! and calls are handled by the router, not by this crate.
//!
//! [`Registry`] is the entry point.
//!
//! # Writes
//! Every change is one of the [`commands`] in the Raft log. Session changes are grouped by the
//! [`batcher`]; administrative changes are proposed individually. Each node applies committed
//! entries to its [`model`], a deterministic state machine that performs no I/O and reads no clock.
//! The resulting events are delivered to each [`ApplyObserver`] and [`Watch`].
//!
//! # Reads
//! [`RegistryView`] reads the local replica concurrently with the apply loop, and may lag the
//! leader. For a linearizable read, obtain a read index from the leader and wait until the local
//! replica has applied it.
//!
//! # Node failure
//! A node registers an *incarnation* when it starts and keeps it alive with [`leases`]. Every
//! session belongs to an incarnation, so a single log entry ends all sessions of a failed node. A
//! node that has failed only in part gives up its lease and its leadership by itself (`health`).
//!
//! # Layout
//! [`membership`] decides how nodes bootstrap, join, vote and leave. [`raft`] contains the
//! consensus integration and the peer RPCs, and is the only module that uses `openraft`.
//! [`storage`] manages the data directory, and is the only module that uses `sled`. [`backup`]
//! saves and restores the state. [`limits`] lists the bounds and timeouts with their rationale.

mod administration;
pub mod backup;
pub mod batcher;
pub mod clock;
pub mod codec;
pub mod commands;
pub mod compact_bytes;
mod fatal;
pub mod faults;
pub mod handle;
mod health;
pub mod leases;
mod leaving;
pub mod limits;
pub mod membership;
pub mod metrics;
pub mod model;
mod observers;
mod platform;
pub mod raft;
mod registry;
pub mod rng;
mod runtime;
#[cfg(feature = "simulation")]
pub mod simulation;
mod start_error;
pub mod storage;
pub mod view;
mod zone;

pub use administration::AdminError;
pub use fatal::FatalReason;
pub use handle::{ApplyObserver, ChangeError, Opened, ReadError, Registrar};
pub use health::{Impairment, Standing};
pub use membership::change::{MembershipChange, MembershipChanged, MembershipError, Refusal};
pub use observers::{Cursor, Watch, WatchError, WatchItem};
pub use raft::LogBounds;
pub use registry::{ClusterStatus, Registry, RegistryConfig};
pub use start_error::StartError;
pub use view::RegistryView;
