//! The call engine, shared by unary, streamed and broadcast calls.
//!
//! A call passes through six stages:
//!
//! | stage | module | responsibility |
//! |---|---|---|
//! | front | the node's API | converts a request into a [`crate::Call`] |
//! | limits | `limits` | admits or refuses the call, and counts it until it ends |
//! | choose | `choose` | picks the node and, unless the holder does so, the device |
//! | deliver | `deliver` | hands the call to a local device or to a link |
//! | session | `sessions::local_calls` | checks the session's epoch and capacity, or queues the call |
//! | frame | `sessions::connection` | writes the call to the device's transport |
//!
//! The stages are synchronous. [`engine`] runs them in order and decides how to proceed when an
//! attempt fails. It waits only for results, for the local registry replica to catch up and, in
//! `retry`, for devices to connect.
//!
//! A call can be repeated at two levels, each with its own limits. `choose` reroutes a call
//! that was certainly not executed to another node or device. `retry` repeats an idempotent call
//! that may have been executed.
//!
//! A unary call is a future ([`engine::Engine::invoke`]). The calls of a stream or broadcast are
//! entries in a shared table ([`pipeline`]) and become futures only if they cannot complete in a
//! single, immediate attempt.

mod active_call;
pub(crate) mod broadcast;
mod choose;
mod deadline_timer;
mod deliver;
pub(crate) mod dry_run;
pub(crate) mod engine;
mod inbox;
mod limits;
pub(crate) mod pipeline;
mod retry;
mod retry_rules;
