//! `rollcall.v1.ClusterService`: nodes, membership, access rules and backups.

mod access_rules;
pub(super) mod activity;
mod admissions;
mod drain_node;
mod examine_node;
pub(super) mod invitations;
mod rebalance_node;
mod save_snapshot;
pub(super) mod service;
mod tokens;
mod who_am_i;
