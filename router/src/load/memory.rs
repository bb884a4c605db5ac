//! The refusal of work for which the node's memory budget has no room.

use metrics::counter;
use rollcall_transport::MemoryBudget;

use crate::{
    metrics::MEMORY_REFUSALS,
    model::outcome::{Failure, Reason},
};

/// Counts a refusal, and returns its failure.
pub fn memory_refusal() -> Failure {
    counter!(MEMORY_REFUSALS).increment(1);
    let message = "the node holds too much data for its clients (limited by `client_memory`)";
    Failure::not_executed(Reason::Overloaded, message).retry_after(MemoryBudget::RETRY_AFTER)
}
