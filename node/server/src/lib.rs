//! The Rollcall server: everything that `rollcall serve` runs.
//!
//! A node has four main listeners: for callers, devices, other nodes, and health probes and
//! metrics. This crate implements their protocols, authenticates requests, and applies limits and
//! group policies. It passes calls to `rollcall-router`, which delivers them to a local device or
//! forwards them to the device's holder. `rollcall-registry` provides the Raft-replicated record of
//! devices and their holders. The CLI is in `rollcall-node`.
//!
//! To follow a node from startup to shutdown, begin with [`lifecycle`]. To follow a call, begin
//! with [`calls`].
//!
//! # Import directions
//! A module imports only from the rows below its own. The test in `layers.rs` reads this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `lifecycle` | starts, wires and stops a node |
//! | `api` | front ends: gRPC, HTTP, WebSocket, MQTT, Sekiro, console |
//! | `health`, `namespace_usage` | readiness, drain control, diagnostics, usage reports |
//! | `webhook`, `device_commands` | deliver events and stored commands |
//! | `events`, `devices`, `device_files` | the event hub; device connections of any transport; import and export |
//! | `calls`, `listener`, `security`, `logging` | calls and group policies; the HTTP server; certificates; the log |
//! | `config`, `policy_file` | settings and group policy files |
//! | `access` | authentication and authorization |
//! | `telemetry` | metrics and traces |
//!
//! The remaining modules are shared utilities, and import none of these.

pub mod access;
pub mod api;
pub mod calls;
pub mod causes;
pub mod config;
pub mod descriptors;
pub mod device_commands;
pub mod device_files;
pub mod device_order;
pub mod devices;
pub mod events;
mod field_limit;
mod gzip;
pub mod health;
#[cfg(test)]
mod layers;
pub mod lifecycle;
pub mod limits;
mod listener;
pub mod logging;
pub mod messages;
mod minute_log;
mod name_table;
pub mod namespace_usage;
pub mod natural_order;
mod platform;
pub mod policy_file;
mod rate_limit;
#[cfg(test)]
mod scaling;
pub mod security;
pub mod spelling;
pub mod telemetry;
pub mod webhook;

#[doc(hidden)]
pub use api::mqtt::fuzz as mqtt_fuzz;
#[doc(hidden)]
pub use api::sekiro::fuzz as sekiro_fuzz;
