//! Reasons why the state machine rejects a command or a change. Rejections are deterministic, so
//! every replica computes the same one.

use thiserror::Error;

use super::{
    feature_level::FeatureLevel,
    ids::{Epoch, Etag, NodeId},
};
use crate::limits::{ENROLMENT_TOKENS, ENROLMENTS, GROUP_POLICIES, STORED_TOKENS};

/// The reason why a session change was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ChangeRefusal {
    /// The agent process has since attached with a higher attach number.
    #[error("the device has a newer session, with epoch {newer}")]
    OlderAttach {
        /// The epoch of the newer session.
        newer: Epoch,
    },
    /// The session's epoch differs from the one in the change.
    #[error("epoch mismatch: the current session has epoch {current}")]
    EpochMismatch {
        /// The epoch of the device's latest session, or 0 if it has none.
        current: Epoch,
    },
    /// An administrator disabled the device.
    #[error("the device is disabled")]
    Disabled,
    /// The registration mode is `known`, and the device has neither a record nor an enrolled key.
    #[error("the device is not registered, and only registered devices may attach")]
    NotRegistered,
}

/// The reason why a change to a stored record was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum RecordRefusal {
    #[error("the record already exists")]
    Exists {
        /// The etag of the existing record.
        etag: Etag,
    },
    #[error("the record does not exist")]
    Missing,
    /// The record was modified concurrently.
    #[error("the record has changed since it was read")]
    EtagMismatch { current: Etag },
    /// The device has joined a group for which the change was not authorized.
    #[error("the device's groups changed while the request was being authorized: try again")]
    GroupsChanged,
}

/// The reason why a whole command was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum CommandRefusal {
    /// The log already belongs to a different cluster.
    #[error("the cluster has already been founded")]
    AlreadyFounded,
    #[error("the cluster has not been founded yet")]
    NotFounded,
    #[error("node {0} is not a member")]
    UnknownNode(NodeId),
    /// The name belongs to a node with a different data directory.
    #[error(
        "the name {name} belongs to node {node}, which has a different data directory: if {name} lost its \
         disk, remove node {node} (rollcall nodes remove {name}), run `rollcall nodes admit {name}` and \
         restart; if both nodes exist, rename this one"
    )]
    NameTaken {
        name: String,
        /// The node that has the name.
        node: NodeId,
    },
    #[error("an operator removed {0} from the cluster: to let it join, run `rollcall nodes admit {0}`")]
    Removed(String),
    /// The node was admitted with a different data directory.
    #[error("node {0} joined with a different data directory: if it lost its disk, remove and restart it")]
    StorageMismatch(NodeId),
    /// The node has since restarted or registered again.
    #[error("node {0} has a newer registration")]
    OlderRegistration(NodeId),
    #[error("the incarnation of node {0} has ended")]
    DeadIncarnation(NodeId),
    /// A node that the drain depends on is down, is draining, or has begun a new incarnation.
    #[error("node {0} is down or draining, or has just started")]
    NotInTurn(NodeId),
    /// The node does not support the cluster's feature level.
    #[error(
        "the cluster is at feature level {cluster}, which cannot be lowered, but the node supports levels up \
         to {known}: upgrade the node, or raise or remove max_feature_level"
    )]
    LevelTooLow {
        cluster: FeatureLevel,
        /// The newest level that the node supports.
        known: FeatureLevel,
    },
    /// A node restarted or was admitted after the leader checked the members' levels.
    #[error("node {0} restarted or joined after the feature levels were checked")]
    NotJudged(NodeId),
    /// The batch number does not directly follow the node's previous one.
    #[error("batch out of order: expected {expected}")]
    BatchOutOfOrder { expected: u64 },
    /// The batch has more changes than the position bits of an epoch can represent.
    #[error("the batch is too large: {changes} changes")]
    BatchTooLarge { changes: u64 },
    #[error("the limit of {GROUP_POLICIES} group policies is reached: remove unused policies")]
    TooManyGroupPolicies,
    #[error("the limit of {ENROLMENT_TOKENS} enrolment tokens is reached: revoke some of them")]
    TooManyEnrolmentTokens,
    #[error("the limit of {ENROLMENTS} enrolled devices is reached: revoke unused keys and tokens")]
    TooManyEnrolments,
    #[error("the limit of {STORED_TOKENS} stored tokens is reached: revoke unused ones")]
    TooManyTokens,
    /// The stored record does not meet the command's precondition.
    #[error(transparent)]
    Record(#[from] RecordRefusal),
}
