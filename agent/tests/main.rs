//! The agent against a node that is played, and its program.

#![allow(clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod calls;
mod events;
mod handlers;
mod node;
mod released_node;
mod sessions;
mod slow_links;
