//! The table of calls on an outbound link that are waiting for a result.

use rollcall_registry::model::ids::{DeviceKey, Epoch, Incarnation, InstanceId};
use rollcall_session::Assembly;
use rollcall_transport::Charge;
use slab::Slab;
use tokio::time::Instant;

use super::{hints, lanes::Lane};
use crate::model::{
    delivery::{DeliveryResult, DeviceReply, OnLoss, ReplyTo},
    outcome::{Failure, Outcome, Reason},
};

/// The device that a call was sent to. Late results are accepted only from this device.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CallTarget {
    /// For a group call, the device ID is empty until the holder reports which device it picked.
    pub(crate) device: DeviceKey,
    /// The session's epoch and agent instance. For a group call, `None` until the holder reports
    /// them.
    pub(crate) session: Option<(Epoch, InstanceId)>,
}

/// Local bookkeeping for a forwarded call.
pub(crate) struct SentCall {
    /// This node's incarnation when the call was sent.
    pub(crate) incarnation: Incarnation,
    pub(crate) target: CallTarget,
    /// Whether the call waits for a late result if the link breaks.
    pub(crate) on_loss: OnLoss,
    /// For a group call, the load estimate to update from the holder's report.
    pub(crate) hint: Option<hints::CountedCall>,
}

/// A call waiting for its result. There can be thousands, so rarely used fields are boxed.
pub(crate) struct PendingCall {
    call_id: u64,
    pub(crate) sent: SentCall,
    pub(crate) waiter: ReplyTo,
    /// The lane of the call's payload.
    pub(super) lane: Lane,
    /// Set once the transport has taken the call's first frame. From then on, the holder may have
    /// state for the call.
    pub(crate) frame_sent: bool,
    /// Set once the transport has taken the entire payload. Until then, the call cannot have been
    /// executed.
    pub(crate) payload_sent: bool,
    /// Set once the holder has reported that the call has reached its device.
    pub(crate) delivered: bool,
    /// Set if the link broke while the call was pending.
    pub(crate) orphaned: Option<Box<OrphanedCall>>,
    /// Set while a chunked reply is arriving.
    pub(crate) partial: Option<Box<PartialReply>>,
}

/// Additional state of a call that is waiting for a late result.
pub(crate) struct OrphanedCall {
    /// When the call fails if no result has arrived.
    pub(crate) until: Instant,
    /// The epoch of the session last queried about the call, and the time of the query.
    pub(crate) asked: Option<(Epoch, Instant)>,
}

/// A reply whose chunks are still arriving.
pub(crate) struct PartialReply {
    /// The reply without its payload.
    pub(crate) reply: DeviceReply,
    pub(crate) assembly: Assembly,
    /// `None` until the reply has been granted credit.
    pub(crate) charge: Option<Charge>,
}

impl PendingCall {
    /// Returns the call's ID on the link, which is also the `call` field of its token.
    pub(crate) fn call_id(&self) -> u64 {
        self.call_id
    }

    /// Returns a lane on which a cancel frame cannot overtake the call.
    pub(super) fn cancel_lane(&self) -> Lane {
        if self.delivered { Lane::Main } else { self.lane }
    }

    fn outlives_its_link(&self) -> bool {
        self.payload_sent && self.sent.on_loss == OnLoss::Wait && self.sent.target.session.is_some()
    }

    /// Sends the result to the caller. `group_calls` is the group's load on the holder, which is
    /// reported for group calls.
    pub(crate) fn answer(self, answer: DeliveryResult, group_calls: Option<u64>, now: Instant) {
        let Self { sent, waiter, .. } = self;
        if let (Some(hint), Some(calls)) = (&sent.hint, group_calls) {
            hint.apply_report(calls, now);
        }
        // Remove the call from the load estimate before sending the result, because the caller may
        // immediately make another call.
        drop(sent);
        waiter.send(answer);
    }
}

/// The pending calls of one link. A node does not reuse a call ID within a billion calls.
#[derive(Default)]
pub(crate) struct PendingCalls {
    entries: Slab<PendingCall>,
}

/// A result together with its destination.
pub(crate) type SettledResult = (ReplyTo, DeliveryResult);

impl PendingCalls {
    /// Adds a call and returns its ID. The ID consists of the high 32 bits of `draw` and, in the
    /// low 32 bits, the slab key. The high bits of `draw` must differ from those of recent calls.
    pub(super) fn insert(&mut self, draw: u64, lane: Lane, waiter: ReplyTo, sent: SentCall) -> u64 {
        let vacant = self.entries.vacant_entry();
        // The ID 0 is reserved for frames that do not belong to a call.
        let call_id = (draw >> 32).max(1) << 32 | vacant.key() as u64;
        vacant.insert(PendingCall {
            call_id,
            sent,
            waiter,
            lane,
            frame_sent: false,
            payload_sent: false,
            delivered: false,
            orphaned: None,
            partial: None,
        });
        call_id
    }

    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    pub(crate) fn get(&self, call_id: u64) -> Option<&PendingCall> {
        self.entries.get(index(call_id)).filter(|pending| pending.call_id == call_id)
    }

    pub(crate) fn get_mut(&mut self, call_id: u64) -> Option<&mut PendingCall> {
        self.entries.get_mut(index(call_id)).filter(|pending| pending.call_id == call_id)
    }

    pub(crate) fn remove(&mut self, call_id: u64) -> Option<PendingCall> {
        self.get_mut(call_id)?;
        self.entries.try_remove(index(call_id))
    }

    /// Handles a broken link. Calls that may still get a late result become orphans until `until`,
    /// and the new orphans are returned. All other calls are moved to `ended` with a failure whose
    /// outcome reflects whether they may have been executed.
    pub(crate) fn orphan_all(
        &mut self,
        until: Instant,
        ended: &mut Vec<SettledResult>,
    ) -> Vec<(DeviceKey, u64)> {
        let mut orphans = Vec::new();
        let mut lost = Vec::new();
        for (_, pending) in &mut self.entries {
            pending.partial = None;
            if !pending.outlives_its_link() {
                lost.push(pending.call_id);
            } else if pending.orphaned.is_none() {
                pending.orphaned = Some(Box::new(OrphanedCall { until, asked: None }));
                orphans.push((pending.sent.target.device.clone(), pending.call_id));
            }
        }
        ended.extend(lost.into_iter().filter_map(|call_id| self.remove(call_id)).map(broken));
        orphans
    }

    /// Removes all calls and returns a failure for each.
    pub(crate) fn break_all(&mut self) -> Vec<SettledResult> {
        self.entries.drain().map(broken).collect()
    }
}

fn broken(pending: PendingCall) -> SettledResult {
    let outcome = if pending.payload_sent { Outcome::Unknown } else { Outcome::NotExecuted };
    let failure = Failure::new(Reason::HolderUnreachable, outcome, "the link to the device's node broke");
    (pending.waiter, Err(failure))
}

fn index(call_id: u64) -> usize {
    (call_id & u64::from(u32::MAX)) as usize
}

/// Results that are collected under a lock and sent after it is released.
#[derive(Default)]
pub(crate) struct SettledResults(pub(crate) Vec<SettledResult>);

impl SettledResults {
    pub(crate) fn push(&mut self, waiter: ReplyTo, answer: DeliveryResult) {
        self.0.push((waiter, answer));
    }

    pub(crate) fn send(self) {
        for (waiter, answer) in self.0 {
            waiter.send(answer);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pending_call_stays_within_size_limit() {
        assert!(size_of::<PendingCall>() <= 152, "{}", size_of::<PendingCall>());
    }
}
