//! Tests of devices and their sessions.

mod agents;
mod ejection;
mod lease_lapse;
mod rebalancing;
mod reconnects;
mod records;
mod sessions;
mod slow_links;
