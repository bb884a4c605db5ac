use std::task::Waker;

use prost::Message;
use rollcall_proto::peer::LinkResponse;
use rollcall_registry::model::ids::NodeId;

use super::*;
use crate::{links::packets::message_of, sessions::live_device::LiveSession};

const CALL: u64 = 7;

struct NoOtherNodes;

impl OtherNodes for NoOtherNodes {
    fn pass_on(&self, _answer: LateResult) {}
    fn ask(&self, _live: &LiveSession, _calls: Vec<CallToken>) {}
    fn check_session(&self, _node: NodeId, _device: &DeviceKey, _epoch: Epoch) {}
    fn review(&self) {}
}

/// Returns a link with one call that is waiting for the registry replica to catch up.
fn link_with_postponed_call() -> InboundLink {
    let link = InboundLink::new("n2".into(), 1_024, Arc::new(NoOtherNodes));
    link.state.lock().calls.insert(CALL, Call::Starting);
    link.postpone(CALL);
    link
}

/// Returns the outcome of the failure in the link's next packet.
fn outcome(link: &InboundLink) -> Outcome {
    let Poll::Ready(Some(packet)) = link.poll_packet(&Context::from_waker(Waker::noop())) else {
        panic!("expected a pending packet");
    };
    match LinkResponse::decode(message_of(packet)).expect("failed to decode the packet").frames.remove(0).kind
    {
        Some(reply_frame::Kind::Failure(failure)) => wire::failure_of_proto(*failure).outcome,
        other => panic!("expected a failure, got {other:?}"),
    }
}

#[test]
fn call_cancelled_while_postponed_never_starts() {
    let link = link_with_postponed_call();
    link.cancel(CALL, CancelReason::Deadline);
    assert!(!link.resume(CALL));
    assert_eq!(outcome(&link), Outcome::NotExecuted);
}

#[test]
fn call_cancelled_while_starting_has_unknown_outcome() {
    let link = link_with_postponed_call();
    assert!(link.resume(CALL));
    link.cancel(CALL, CancelReason::Deadline);
    assert_eq!(outcome(&link), Outcome::Unknown);
}
