//! Fuzz harnesses in which agents and peers violate their protocols.
//!
//! The fuzz input determines which frames they send, in which order, and when they disconnect.
//! After each run, the router must still serve other devices and must have released all state from
//! the run.
//!
//! `tests/fuzz_corpus.rs` runs a fixed set of inputs in every test run, and `cluster-tests/fuzz` runs
//! the same harnesses under a fuzzer.

#![allow(dead_code, reason = "each fuzz target uses only one harness")]

pub(crate) mod device_stream;
pub(crate) mod inbound_link;
pub(crate) mod outbound_link;
mod script;
mod stage;
