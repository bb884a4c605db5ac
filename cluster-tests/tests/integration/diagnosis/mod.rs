//! Tests of the tools that tell an operator why a device does not answer.

mod contested;
mod device_health;
mod fleet;
mod history;
mod incidents;
mod route_explain;
mod statistics;
