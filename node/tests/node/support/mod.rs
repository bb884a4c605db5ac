//! Shared test fixtures: an in-process node, a cluster of processes, and a scripted device that uses
//! the wire protocol directly.
#![allow(unreachable_pub, reason = "a test binary has no public API")]

pub mod cluster;
pub mod device;
pub mod node;
pub mod secured;
