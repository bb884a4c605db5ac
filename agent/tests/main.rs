//! Integration tests of the agent library and the `rollcall-agent` binary against a mock node.

#![allow(clippy::expect_used, clippy::panic, reason = "tests report failures by panicking")]

mod calls;
mod config_file;
mod events;
mod handlers;
mod node;
mod process;
mod proxies;
mod released_node;
mod sessions;
mod slow_links;
