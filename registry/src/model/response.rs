//! The response that the state machine returns to a command's proposer.

use std::fmt;

use super::{
    event::BatchOutcome,
    ids::{Incarnation, NodeId},
    refusal::CommandRefusal,
};

/// The result of applying a command.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Response {
    /// The command took effect, or there was nothing to do.
    #[default]
    Done,
    /// The node is a member with this id.
    Admitted(NodeId),
    /// The node is up in this incarnation.
    Up(Incarnation),
    /// The batch was applied, by this entry or by an earlier duplicate.
    Batch(BatchOutcome),
    /// The command was rejected and changed nothing.
    Refused(CommandRefusal),
}

impl fmt::Display for Response {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Admitted(node) => write!(f, "admitted as node {node}"),
            Self::Up(incarnation) => write!(f, "up as incarnation {incarnation}"),
            Self::Batch(outcome) => {
                write!(f, "batch {} applied, {} refused", outcome.number, outcome.refused.len())
            }
            Self::Refused(refusal) => write!(f, "refused: {refusal}"),
        }
    }
}
