//! Deterministic simulation of a small cluster on a single thread. The seed determines every event,
//! so any run can be reproduced exactly.
//!
//! The nodes run the real registry and router, from the gRPC services down to the log. Clocks,
//! random numbers, disks and the network are replaced through [`rollcall_registry::simulation`].
//! The cluster tests complement this by running real processes.
//!
//! A run has four phases:
//!
//! 1. The cluster bootstraps without faults.
//! 2. Registry clients, callers and devices run while partitions, crashes, pauses and slow disks
//!    are injected. With [`FaultMode::Partial`], one partial failure lasts instead, and the devices
//!    must become callable in spite of it.
//! 3. All faults end, and the cluster must recover within a time limit.
//! 4. The recorded history is checked against the invariants.
//!
//! A [`Mutation`] injects a deliberate bug, to verify that the checks detect it.

mod applied_log;
mod callers;
mod checks;
mod clients;
mod cluster;
mod convergence;
mod delivery;
mod device_registrar;
mod devices;
pub mod durability;
pub mod elections;
mod environment;
mod faults;
mod isolation;
pub mod leases;
pub mod limits;
mod machine;
pub mod membership;
mod network;
mod node;
mod outcome;
mod partial;
mod rng;
mod run;
mod scenario;
mod trace;

pub use outcome::{Coverage, Outcome};
pub use partial::PartialFailure;
pub use run::run;
pub use scenario::{FaultMode, Mutation, Scenario, TraceMode};
