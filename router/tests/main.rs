//! Integration tests of complete routers, connected by channels and loopback links.
//!
//! The tests share one binary, because linking a test binary takes as long as running its tests.
//! Only `refusals.rs` is built separately.

#![allow(clippy::expect_used, clippy::panic, reason = "tests fail by panicking")]

mod affinity;
mod broadcast;
mod busy_devices;
mod choosing;
mod credits;
mod distant_nodes;
mod draining;
mod duplicate_ids;
mod events;
mod fuzz_corpus;
mod guarantees;
mod handler_start;
mod health;
mod held_calls;
mod hostile;
mod idempotent;
mod lanes;
mod lease_loss;
mod leaving;
mod links;
mod mass_disconnects;
mod memory;
mod mixed_groups;
mod moves;
mod one_session;
mod pipeline;
mod reconnects;
mod released_agent;
mod reply_headers;
mod session_ends;
mod session_stress;
mod sessions;
mod silence;
mod testbed;
