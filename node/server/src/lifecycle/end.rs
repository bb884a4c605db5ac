//! The ways in which a node can exit.

use std::io;

use rollcall_registry::StartError;
use thiserror::Error;

use super::ListenError;
use crate::{
    health::next_start::no_cluster_message, security::SecurityError, telemetry::traces::TraceError,
    webhook::InvalidSecret,
};

/// The reason that a node failed to start or had to stop.
#[derive(Debug, Error)]
pub enum ServeError {
    /// A listener could not be opened.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// Certificates or access rules are missing or invalid.
    #[error(transparent)]
    Security(#[from] SecurityError),
    /// The registry could not be opened from the data directory.
    #[error("cannot start: {0}")]
    Start(StartError),
    /// The node is not a member of a cluster, and is not configured to bootstrap or join one.
    #[error("{}", no_cluster_message(data_dir))]
    Nowhere { data_dir: String },
    /// The cluster did not accept the node.
    #[error("cannot join the cluster: {0}")]
    Join(String),
    /// A fatal error occurred after the node had joined.
    #[error("the node stopped after a fatal error: {0}")]
    Fatal(String),
    /// The trace exporter could not be created.
    #[error(transparent)]
    Traces(#[from] TraceError),
    /// The access log file cannot be opened.
    #[error(transparent)]
    AccessLog(#[from] crate::telemetry::AccessLogError),
    /// The webhook secrets are unreadable or invalid.
    #[error(transparent)]
    Webhooks(#[from] InvalidSecret),
    /// A system call failed.
    #[error("cannot serve: {0}")]
    System(#[from] io::Error),
}

impl ServeError {
    /// Returns whether the node had joined its cluster before it failed.
    pub fn was_serving(&self) -> bool {
        matches!(self, Self::Fatal(_))
    }
}

/// The reason for a clean exit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Ended {
    /// The node was asked to stop.
    Stopped,
    /// The node was removed from its cluster. Contains a human-readable explanation.
    Removed(String),
}
