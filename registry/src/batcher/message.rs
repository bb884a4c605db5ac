//! Messages to the batcher's worker.

use tokio::sync::oneshot;

use super::core::Completion;
use crate::{
    clock::BootInstant,
    commands::SessionChange,
    model::{event::BatchOutcome, ids::Incarnation},
};

/// A change whose submitter waits for the result.
pub(super) struct Submission {
    pub(super) change: SessionChange,
    pub(super) deadline: BootInstant,
    pub(super) answer: oneshot::Sender<Completion>,
}

/// Applied log entries that concern this node, delivered in log order.
#[derive(Debug)]
pub(crate) enum LogEvent {
    /// This node has registered with the given incarnation.
    Registered(Incarnation),
    /// This node's incarnation has ended.
    Lapsed,
    /// A batch proposed by this node was applied.
    Applied(BatchOutcome),
}
