//! Test devices: real agents, and a scripted device that records the calls it runs.

pub(crate) mod agents;
pub(crate) mod killable;
pub(crate) mod mqtt;
pub(crate) mod naive;
pub(crate) mod streaming;
