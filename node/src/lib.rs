//! The `rollcall` CLI: its commands, and the local cluster of `rollcall dev`.
//!
//! `rollcall serve` runs `rollcall-server`, and `rollcall bench` runs `rollcall-load`.

pub mod cli;
pub mod dev;
mod platform;
mod table;
