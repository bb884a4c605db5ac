//! Messages other than calls that a node sends on an outbound link: replays (late results on their
//! way to the origin), queries about earlier calls, and liveness checks.

use std::sync::{Arc, atomic::Ordering};

use rollcall_proto::peer::{AskCalls, CallFrame, call_frame};
use rollcall_registry::model::ids::{DeviceKey, Epoch};
use rollcall_session::Flow;

use super::{OutboundLink, wake};
use crate::{
    links::{frames::reply, late_results::FormerCallsQuery, wire},
    model::delivery::LateResult,
};

/// The low 32 bits of every replay ID. The table of pending calls never grows that large, so replay
/// IDs cannot collide with call IDs.
const REPLAY: u64 = u32::MAX as u64;

/// Returns `true` if `number` is the ID of a replay rather than of a call.
pub(in crate::links) fn names_replay(number: u64) -> bool {
    number & REPLAY == REPLAY
}

impl OutboundLink {
    /// Queues a late result without waiting. Returns `Some(replayed)` if the link is down or full.
    pub(crate) fn pass_on(self: &Arc<Self>, replayed: LateResult) -> Option<LateResult> {
        let waker = {
            let mut state = self.state.lock();
            let bytes = replayed.answer.as_ref().map_or(0, |reply| reply.payload.len());
            if state.session == 0 || !self.is_up() || state.outboxes.is_full(bytes) {
                return Some(replayed);
            }
            state.replays = state.replays.wrapping_add(1);
            let number = state.replays << 32 | REPLAY;
            let LateResult { token, device, epoch, answer } = replayed;
            match answer {
                Ok(mut reply) => {
                    let payload = std::mem::take(&mut reply.payload);
                    // Bypass flow control, because the receiver does not grant credit for replays.
                    state.outboxes.push(number, None, Flow::Free, payload, |first, into| {
                        reply::write_replay(number, (token, &device, epoch), &reply, first, into);
                    });
                }
                Err(failure) => {
                    let replay = wire::failed_replay(token, &device, epoch, failure);
                    let kind = Some(call_frame::Kind::Replay(replay));
                    state.outboxes.main.push_message(number, &CallFrame { call_id: number, kind });
                }
            }
            state.waker.take()
        };
        wake(waker);
        None
    }

    /// Queues a query, or drops it if the link is closed.
    pub(crate) fn ask(&self, question: &FormerCallsQuery) {
        self.put(wire::question_to_proto(question));
    }

    /// Queues a request to check that a device is still responsive, or drops it if the link is
    /// closed.
    pub(crate) fn check_session(&self, device: &DeviceKey, epoch: Epoch) {
        self.put(wire::doubt_to_proto(device, epoch));
    }

    fn put(&self, ask: AskCalls) {
        let frame = CallFrame { call_id: 0, kind: Some(call_frame::Kind::Ask(ask)) };
        let waker = {
            let mut state = self.state.lock();
            if state.session == 0 {
                return;
            }
            state.outboxes.main.push_control(&frame);
            self.load.store(state.load(), Ordering::Relaxed);
            state.waker.take()
        };
        wake(waker);
    }
}
