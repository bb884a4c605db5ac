use std::time::Duration;

use prost::Message;
use rollcall_proto::peer::LinkRequest;
use rollcall_registry::model::ids::{DeviceKey, Epoch, Incarnation, InstanceId, LogIndex, NodeId};

use super::*;
use crate::{
    links::{
        frames::call::RoutedCall,
        packets::message_of,
        pending::{CallTarget, SentCall},
    },
    model::{
        call::Call,
        call_token::CallToken,
        delivery::{DeviceTimings, OnLoss, Queueing, ReplyTo},
        outcome::Outcome,
    },
};

/// Adds a pending call that becomes an orphan if the link breaks.
fn pending(state: &mut State) -> u64 {
    let session = Some((Epoch(1), InstanceId(1)));
    let sent = SentCall {
        incarnation: Incarnation(1),
        target: CallTarget { device: DeviceKey::new("", "d"), session },
        on_loss: OnLoss::Wait,
        hint: None,
    };
    state.pending.insert(0, Lane::Main, ReplyTo::Caller(tokio::sync::oneshot::channel().0), sent)
}

/// Queues the frame for `call` in the outbox.
fn push(state: &mut State, call_id: u64, call: &Call) {
    let token = CallToken { origin: NodeId(1), incarnation: Incarnation(1), call: 0 };
    let (epoch, index, queueing) = (Epoch(1), LogIndex(1), Queueing::Allowed);
    let routed = RoutedCall {
        call,
        token,
        device: "d",
        epoch,
        index,
        attempt: 1,
        queueing,
        affinity: None,
        avoided: &[],
    };
    let payload = call.payload.clone().into();
    state.outboxes.push(call_id, Some(call.deadline), Flow::OnCredit, payload, |first, into| {
        frames::call::write(call_id, &routed, first, into);
    });
}

fn call(payload_bytes: usize) -> Call {
    Call { payload: vec![7; payload_bytes].into(), ..Call::new("g", "a", "r") }
}

/// Builds the next packet of each lane and returns their decoded frames.
fn sent(state: &mut State, now: Instant) -> Vec<CallFrame> {
    let mut packets = Vec::from_iter(state.take_packet(now));
    if let Poll::Ready(packet) = state.poll_bulk_packet(now, &Context::from_waker(Waker::noop())) {
        packets.push(packet);
    }
    let decode = |packet| LinkRequest::decode(message_of(packet)).expect("failed to decode the packet");
    packets.into_iter().flat_map(|packet| decode(packet).frames).collect()
}

#[test]
fn abandoned_long_reply_is_released_and_its_credit_goes_to_the_next() {
    let mut state = State::new(Default::default());
    let begin = |state: &mut State, call_id, payload_bytes| {
        let reply = DeviceReply {
            payload: Payload::default(),
            headers: Default::default(),
            device_id: "d".into(),
            epoch: Epoch(1),
            timings: DeviceTimings::default(),
            through: None,
        };
        assert!(state.begin_reply(call_id, reply, payload_bytes).is_ok());
    };
    let frames = |state: &mut State| -> Vec<(&str, u64)> {
        let describe = |frame: CallFrame| match frame.kind {
            Some(call_frame::Kind::CreditBytes(_)) => ("credit", frame.call_id),
            Some(call_frame::Kind::Cancel(CancelForward { answered: true, .. })) => {
                ("release", frame.call_id)
            }
            other => panic!("unexpected frame: {other:?}"),
        };
        sent(state, Instant::now()).into_iter().map(describe).collect()
    };
    let (first, second) = (pending(&mut state), pending(&mut state));
    begin(&mut state, first, limits::LINK_CREDIT_BYTES);
    begin(&mut state, second, 1);
    assert_eq!(frames(&mut state), [("credit", first)], "second reply should wait for credit");
    drop(state.remove(first));
    assert_eq!(frames(&mut state), [("release", first), ("credit", second)]);
    begin(&mut state, first, 1);
    assert_eq!(frames(&mut state), [("release", first)], "reply to a removed call should be released");
}

#[test]
fn partially_sent_call_fails_as_not_executed_instead_of_being_orphaned() {
    let long = limits::CHUNK_BYTES + limits::LINK_CHUNK_WINDOW_BYTES as usize + 1;
    for (payload_bytes, outcomes) in [(long, vec![Some(Outcome::NotExecuted)]), (9, Vec::new())] {
        let (mut state, mut ended) = (State::new(Default::default()), Vec::new());
        let call_id = pending(&mut state);
        push(&mut state, call_id, &call(payload_bytes));
        let now = Instant::now();
        assert!(!sent(&mut state, now).is_empty(), "the first frame should be sent without credit");
        while !sent(&mut state, now).is_empty() {}
        let orphans = state.pending.orphan_all(now, &mut ended);
        let ended: Vec<_> = ended.into_iter().map(|(_, answer)| answer.err().map(|it| it.outcome)).collect();
        assert_eq!((orphans.len(), &ended), (1 - outcomes.len(), &outcomes));
    }
}

#[test]
fn call_ended_while_queued_is_not_sent() {
    let mut state = State::new(Default::default());
    let calls = [9, limits::LINK_COPIED_BYTES + 1, limits::CHUNK_BYTES + 1, 9].map(|payload_bytes| {
        let call_id = pending(&mut state);
        push(&mut state, call_id, &call(payload_bytes));
        call_id
    });
    calls[..3].iter().for_each(|call_id| drop(state.remove(*call_id)));
    let sent: Vec<u64> = sent(&mut state, Instant::now()).iter().map(|frame| frame.call_id).collect();
    assert_eq!(sent, calls[3..]);
    assert!(!state.outboxes.is_full(limits::LINK_QUEUE_BYTES), "ended calls should not occupy the outbox");
    let none = state.take_packet(Instant::now());
    assert!(none.is_none());
}

#[test]
fn queueing_time_is_deducted_from_remaining_time() {
    let mut state = State::new(Default::default());
    let (call_id, call) = (pending(&mut state), call(0));
    push(&mut state, call_id, &call);
    let left = Duration::from_millis(1_500);
    let frames = sent(&mut state, call.deadline - left);
    let Some(call_frame::Kind::Call(forwarded)) = &frames[0].kind else { panic!("expected a call frame") };
    assert_eq!(forwarded.remaining, prost_types::Duration::try_from(left).ok());
    assert!(state.pending.get(call_id).is_some_and(|pending| pending.frame_sent && pending.payload_sent));
}
