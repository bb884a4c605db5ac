use std::{task::Waker, thread, time::Duration};

use parking_lot::MutexGuard;
use prost::Message;
use rollcall_proto::peer::{ForwardReply, LinkChunk, LinkResponse, ReplayedAnswer, replayed_answer::Answer};
use rollcall_registry::model::ids::{Incarnation, NodeId};
use tokio::sync::oneshot;

use super::*;
use crate::{
    links::packets::message_of,
    model::delivery::{IdempotencyKey, ReplyTo},
    sessions::{
        live_device::LiveSession,
        local_calls::idempotent::{IdempotentCalls, IdempotentStart},
    },
};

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
    let link = InboundLink::new("n2".into(), 1_024, Default::default(), Arc::new(NoOtherNodes));
    link.state.lock().calls.insert(CALL, Call::Starting);
    link.postpone(CALL);
    link
}

/// Returns the outcome of the failure in the link's next packet.
fn outcome(link: &InboundLink) -> Outcome {
    let Poll::Ready(Some(packet)) = link.poll_packet(Lane::Main, &Context::from_waker(Waker::noop())) else {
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

#[test]
fn result_of_a_starting_call_waits_for_its_ticket_and_outlasts_a_cancellation() {
    let link = link_with_postponed_call();
    assert!(link.resume(CALL));
    link.answer(CALL, Err(Failure::not_executed(Reason::Overloaded, "the device is busy")));
    link.cancel(CALL, CancelReason::Deadline);
    assert!(link.poll_packet(Lane::Main, &Context::from_waker(Waker::noop())).is_pending());

    let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: CALL };
    link.started(AcceptedCall { call_id: CALL, token, ticket: Ticket::Answered, load: None }, Instant::now());
    assert_eq!(outcome(&link), Outcome::NotExecuted);
    assert!(link.state.lock().calls.is_empty());
}

#[test]
fn call_cancelled_just_before_it_starts_is_cancelled_in_its_session() {
    // A waiter that has joined another caller's execution shows its cancellation without a session.
    let calls = IdempotentCalls::new(Default::default());
    let name = IdempotencyKey::new("r", "a", std::iter::empty());
    let enter = |reply| calls.enter(&DeviceKey::new("", "d"), &name, ReplyTo::Caller(reply));
    let _execution = enter(oneshot::channel().0);
    let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: CALL };
    for _ in 0..100 {
        let link = link_with_postponed_call();
        assert!(link.resume(CALL));
        let (reply, mut result) = oneshot::channel();
        let IdempotentStart::Joined(waiter) = enter(reply) else { panic!("the call should join") };
        let accepted = AcceptedCall { call_id: CALL, token, ticket: Ticket::Shared(waiter), load: None };
        thread::scope(|scope| {
            // Queue `cancel` for the lock, and `started` right behind it.
            let locked = link.state.lock();
            scope.spawn(|| link.cancel(CALL, CancelReason::Cancelled));
            thread::sleep(Duration::from_millis(1));
            scope.spawn(|| link.started(accepted, Instant::now()));
            thread::sleep(Duration::from_millis(1));
            MutexGuard::unlock_fair(locked);
        });
        assert!(result.try_recv().is_ok(), "the session should be told to cancel the call");
    }
}

#[test]
fn delivery_checks_start_with_the_first_heartbeat_and_reach_every_call() {
    let link = link_with_postponed_call();
    let calls = Vec::from_iter(0..=limits::DELIVERY_CHECKS as u64);
    for &call in &calls {
        let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call };
        link.state
            .lock()
            .calls
            .insert(call, Call::Running(Ticket::Answered, token, None, DeliveryReport::Pending));
    }
    let first = link.next_candidates();
    assert_eq!(first.len(), limits::DELIVERY_CHECKS);
    let mut checked = Vec::from_iter(first.into_iter().chain(link.next_candidates()).map(|(id, _)| id));
    checked.sort_unstable();
    assert_eq!(checked, calls);
}

#[test]
fn arriving_replays_are_limited_by_their_total_size() {
    let link = link_with_postponed_call();
    for (payload_bytes, accepted) in [(1_024, limits::ARRIVING_REPLAYS), (256, 4 * limits::ARRIVING_REPLAYS)]
    {
        let numbers = 0..=accepted as u64;
        for number in numbers.clone() {
            let answer = Some(Answer::Reply(ForwardReply { payload_bytes, ..Default::default() }));
            assert!(link.replay(number, ReplayedAnswer { answer, ..Default::default() }).is_none());
        }
        let rest = LinkChunk { data: vec![7; payload_bytes as usize].into(), last: true };
        let completed = numbers
            .filter(|number| matches!(link.replay_chunk(Lane::Main, *number, rest.clone()), Ok(Some(_))));
        assert_eq!(completed.count(), accepted);
    }
}
