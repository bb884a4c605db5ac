//! The shell around the core: a worker that reads the connections, begins handlers and sends their results, all in one task.
//!
//! The worker never waits for a handler or for a connection to take a frame. `shell` does what the core says, `turn` tells it what
//! has happened, and `driver` is the task.

mod begin;
mod dial;
mod driver;
mod frame_reader;
mod handler_table;
mod shell;
#[cfg(test)]
mod tests;
mod turn;
mod watch;

pub(crate) use dial::{PROGRAM, root};
pub(crate) use driver::drive;
pub(crate) use shell::{Command, Owner, Watchers, Worker};
