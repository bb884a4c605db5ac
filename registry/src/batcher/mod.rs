//! Batches this node's session changes (open, update, close) into Raft entries.
//!
//! Each node has at most one batch in flight. Changes that arrive meanwhile are queued and form the
//! next batch, so batches grow with load. Batches are numbered within the node's incarnation, and
//! the state machine applies each number once, which makes it safe to propose a batch repeatedly. A
//! change completes when the local node has applied its batch, so the submitter can read its own
//! write.
//!
//! `core` is the I/O-free state machine, `worker` is the task that drives it, and [`BatcherHandle`]
//! submits changes.

pub mod core;
mod handle;
mod linger;
mod message;
mod worker;

pub use handle::BatcherHandle;
pub(crate) use message::LogEvent;
pub(crate) use worker::{EpochOf, Propose, spawn};
