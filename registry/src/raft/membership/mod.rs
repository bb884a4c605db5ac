//! The membership protocols: founding, joining and leaving a cluster, registration, and voter
//! changes. This module performs the RPCs and Raft operations for the decisions made in
//! `crate::membership`.

pub(super) mod bootstrap;
pub(super) mod changes;
pub(super) mod member_id;
mod members;
pub(super) mod peer_check;
pub(super) mod registration;
pub(super) mod removal;
pub(super) mod rollback_check;
pub(super) mod service;
pub(super) mod wire;
