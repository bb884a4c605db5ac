//! Node leases, which detect failed nodes and fence partitioned ones.
//!
//! Every registered node sends periodic heartbeats to the leader, and each heartbeat extends its
//! lease by [`LEASE_TTL`](crate::limits::LEASE_TTL). Leases exist only in the leader's memory and
//! are measured on its clock. Only a lapse is replicated, as a single `NodeDown` entry that ends
//! the node's incarnation and all of its sessions.
//!
//! A node must stop relying on its lease before any leader declares it lapsed. Three rules ensure
//! this without synchronized clocks:
//!
//! - The node measures the lease from when it *sent* the heartbeat, and gives it up
//!   [`LEASE_MARGIN`](crate::limits::LEASE_MARGIN) early.
//! - A leader grants leases only while a quorum has recently acknowledged it.
//! - A new leader starts by granting a full lease to every node that is up.
//!
//! [`table`] holds the leader's side and [`node_lease`] the node's side. `withdrawal` decides when a node
//! gives its lease up.

pub(crate) mod lessor;
pub mod node_lease;
pub mod table;
pub(crate) mod withdrawal;
