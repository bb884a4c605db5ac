//! Charges payloads to the memory budget of the caller's connection until they are dropped. A
//! connection that exceeds `connection_bytes` cannot start new calls.

use bytes::Bytes;
use metrics::counter;
use rollcall_router::{Failure, Outcome, Reason, Reply, memory_refusal};
use rollcall_transport::{ConnectionBudget, OverLimit};

use crate::{limits::IN_FLIGHT_RETRY_AFTER, telemetry::metric_names::TOO_HEAVY};

/// Charges a request payload to `connection`.
///
/// # Errors
/// Fails if the budget of the connection or of the node is exhausted.
pub(super) fn hold_request(connection: &ConnectionBudget, payload: Bytes) -> Result<Bytes, Failure> {
    connection.hold_request(payload).map_err(|over_limit| {
        if over_limit == OverLimit::Node {
            return memory_refusal();
        }
        counter!(TOO_HEAVY, "what" => "call").increment(1);
        let message = "this connection has too much data in flight or unread (limited by `connection_bytes`)";
        Failure::not_executed(Reason::RateLimited, message).retry_after(IN_FLIGHT_RETRY_AFTER)
    })
}

/// Charges a reply payload to `connection`.
///
/// # Errors
/// Fails, discarding the payload, if the connection has too much unread response data.
pub(super) fn hold_reply(connection: &ConnectionBudget, reply: &mut Reply) -> Result<(), Failure> {
    let held = connection.hold_response(std::mem::take(&mut reply.payload));
    reply.payload = held.map_err(|_over_limit| unread_response(Outcome::Executed))?;
    Ok(())
}

/// Counts and returns the failure for a response that exceeds its connection's budget.
pub(crate) fn unread_response(outcome: Outcome) -> Failure {
    counter!(TOO_HEAVY, "what" => "answer").increment(1);
    let message =
        "the response was discarded: unread data on this connection exceeds twice `connection_bytes`";
    Failure::new(Reason::ReplyLost, outcome, message)
}
