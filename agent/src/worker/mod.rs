//! The I/O layer around the `core` state machine.
//!
//! A single task reads frames, starts handlers and queues their results. It never waits for a
//! handler to finish or for a connection to accept a frame. Each poll of the task is a *turn*: the
//! worker collects finished handlers, events and commands, processes a bounded number of frames,
//! and then flushes the outboxes once.
//!
//! - `turn` converts I/O events to inputs for the core.
//! - `shell` performs the core's effects.
//! - `driver` is the task, which `watch` replaces if a handler blocks its thread.

mod begin;
mod dial;
mod driver;
mod frame_reader;
mod handler_table;
mod kept_events;
pub(crate) mod known_nodes;
mod receive_watch;
mod shell;
#[cfg(test)]
mod tests;
mod turn;
mod watch;

pub(crate) use dial::{ConnectionOptions, root};
pub(crate) use driver::drive;
pub(crate) use shell::{Command, Owner, Watchers, Worker};
