//! The test bed for fault scenarios: a healthy cluster with devices, callers and a journal.
//!
//! A run starts with [`TestBed::begin`], generates calls with [`TestBed::load`] and ends with
//! [`TestBed::check`].

mod background;
mod background_stream;
mod call_counters;
mod check;
mod commands;
mod connect_probe;
mod entry_point;
mod environment;
mod load;
mod open_loop;
mod pending;
mod reattaching_device;
mod register;
mod registry;
mod replica;
mod setup;

pub use background::BackgroundTraffic;
pub use call_counters::CallCounters;
pub use commands::CommandTraffic;
pub use connect_probe::{connect, connect_pause};
pub use entry_point::KnownNodes;
pub use environment::Environment;
pub(crate) use load::ending as caller_ending;
pub use load::{Load, LoadPlan};
pub use open_loop::OpenLoopCalls;
pub(crate) use pending::pending_tables;
pub use replica::read_replica;
pub use setup::{GROUP, TestBed, sleep_call};
