//! Returns the results of forwarded calls to their origin: over the same link while it is open, and
//! as late results afterwards.

use parking_lot::MutexGuard;
use rollcall_proto::peer::{ReplyFrame, reply_frame};
use rollcall_session::Flow;
use rollcall_transport::limits::UNCOUNTED_BYTES;

use super::{
    InboundLink,
    state::{Call, State},
};
use crate::{
    links::{
        frames::{field, reply},
        lanes::Lane,
        outbound::wake,
        outbox::{LinkEnd, WaitingFrame},
    },
    model::delivery::{DeliveryResult, LateResult, ResultSink},
    sessions::ticket::Ticket,
};

impl ResultSink for InboundLink {
    fn answer(&self, call_id: u64, answer: DeliveryResult) {
        self.finish(self.state.lock(), call_id, answer);
    }

    fn is_link(&self) -> bool {
        true
    }
}

impl InboundLink {
    /// Removes a call and sends its result, releasing the lock on `state`. The result of a call that is still
    /// starting is sent by [`Self::started`].
    // Inlined because every forwarded call passes through here.
    #[inline(always)]
    pub(super) fn finish(&self, mut state: MutexGuard<'_, State>, call_id: u64, answer: DeliveryResult) {
        let Some(call) = state.calls.remove(&call_id) else { return };
        if let Call::Starting = call {
            state.calls.insert(call_id, Call::Answered(Box::new(answer)));
            return;
        }
        if state.closed {
            drop(state);
            return self.as_late(&call, answer).into_iter().for_each(|late| self.late.pass_on(late));
        }
        if let Ok(reply) = &answer
            && Lane::for_payload(reply.payload.len()) == Lane::Bulk
        {
            self.retain_reply(&mut state, call_id, &call, answer.clone());
        }
        let group_calls = match call {
            Call::Running(_, _, load, _) | Call::Refused(load) => load.map(|load| load.calls()),
            Call::Assembling(_) => {
                state.end_payload(call_id);
                None
            }
            Call::CatchingUp | Call::Starting | Call::Answered(_) | Call::Cancelling => None,
        };
        self.push_result(&mut state, call_id, group_calls, answer);
        let waker = state.waker.take();
        drop(state);
        wake(waker);
    }

    /// Keeps a large reply until the origin has confirmed it, so that it can be resent as a late result.
    fn retain_reply(&self, state: &mut State, call_id: u64, call: &Call, answer: DeliveryResult) {
        state.unconfirmed.extend(self.as_late(call, answer).map(|late| (call_id, late)));
        // The origin accepts a late result only if it knows the device. Either lane may be the one that fails.
        if let Some(picked) = call.picked_device() {
            let frame =
                ReplyFrame { call_id, kind: Some(reply_frame::Kind::Picked(picked)), ..Default::default() };
            for lane in [Lane::Main, Lane::Bulk] {
                state.outboxes.push_control(lane, &frame);
            }
        }
    }

    fn push_result(&self, state: &mut State, call_id: u64, group_calls: Option<u64>, answer: DeliveryResult) {
        match answer {
            Ok(mut reply) => {
                let mut payload = std::mem::take(&mut reply.payload);
                if payload.len() >= UNCOUNTED_BYTES as u64 {
                    let charge = self.memory.charge(payload.len());
                    payload = payload.holding(charge);
                }
                state.outboxes.push(call_id, None, Flow::OnCredit, payload, |first, into| {
                    reply::write(call_id, group_calls, &reply, first, into);
                });
            }
            Err(failure) => {
                let (failure, refusal) = failure.on_node(self.node_name.as_str()).into_peer();
                let kind = Some(reply_frame::Kind::Failure(Box::new(failure)));
                let frame = ReplyFrame { call_id, kind, group_calls, refusal, ..Default::default() };
                state.outboxes.main.push_message(call_id, &frame);
            }
        }
    }

    /// Returns `None` for a call whose origin does not wait for a late result.
    fn as_late(&self, call: &Call, answer: DeliveryResult) -> Option<LateResult> {
        let Call::Running(Ticket::Own(place), token, ..) = call else { return None };
        let (device, epoch) = (place.live.key.clone(), place.live.epoch);
        let answer = answer.map_err(|failure| failure.on_node(self.node_name.as_str()));
        Some(LateResult { token: *token, device, epoch, answer })
    }
}

/// The holder's [`LinkEnd`], which sends every queued frame unchanged.
pub(super) struct Holder;

impl LinkEnd for Holder {
    fn frame(&mut self, _frame: &WaitingFrame, _bytes: &mut [u8]) -> bool {
        true
    }

    fn chunk(&mut self, _call_id: u64, _last: bool) -> u32 {
        field::CHUNK
    }
}
