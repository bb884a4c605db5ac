//! What the tests of a whole node share: a node over a registry in a folder of its own, and a
//! device at the wire.
#![allow(unreachable_pub, reason = "a test binary has no public API")]

pub mod device;
pub mod node;
