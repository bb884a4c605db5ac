//! Starts a node, wires its components together and shuts it down.
//!
//! [`serve()`] runs a node through these phases:
//!
//! 1. Load certificates and access rules, bind all ports and open the data directory, so that
//!    configuration errors surface before anything is served.
//! 2. Start the peer and HTTP listeners and the background tasks, then join the cluster.
//! 3. Once the node is a member, start accepting callers and devices.
//! 4. On a stop request, drain: send devices and callers to other nodes, hand over leadership, and
//!    wait for calls in flight.
//! 5. Flush events and device command results, leave the cluster if `leave_on_stop` requires it,
//!    and close the listeners and the registry.
//!
//! After a fatal error, the node stops without draining.

mod auto_rebalance;
mod checks;
mod consensus_runtime;
mod end;
mod event_followers;
mod files;
mod gauges;
mod leave_on_stop;
mod listener_options;
mod listeners;
mod policy_upkeep;
pub mod prestop_socket;
pub mod serve;
mod servers;
mod signals;
mod stored_rules;
mod transfers;
mod unsent_replies;

pub use end::{Ended, ServeError};
pub use files::raise_file_limit;
pub use listeners::{Bound, ListenError};
pub use serve::serve;
pub use signals::{stop_on_signals, stop_with_stdin};
