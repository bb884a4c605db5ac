//! The time after a move, in which the calls of the previous session still use the device's capacity.
//!
//! Their results go to the previous holder, so this node learns of them only when the device refuses a
//! call as busy. Such a call returns to the queue, and is sent again with backoff.

use tokio::time::Instant;

use super::{FrameContext, OpenSlot, Outbox};
use crate::{
    limits,
    model::delivery::Queueing,
    sessions::{
        connection::{effects::Effects, host::Request},
        device::calls::Tag,
        live_device::LiveSession,
    },
};

impl LiveSession {
    /// Returns `true` if the device attached while its previous connection was in use.
    fn is_handover(&self) -> bool {
        self.resume_report.as_ref().is_some_and(|report| !report.lists_all())
    }

    /// Returns `true` if a call may have to queue although the device seems to have room.
    pub(crate) fn is_in_handover(&self, now: Instant) -> bool {
        self.is_handover() && now < self.since + limits::HANDOVER
    }
}

impl OpenSlot {
    /// Prepares an accepted call for [`Self::requeue`].
    pub(super) fn allow_for_handover(&mut self, tag: Tag, queueing: Queueing, now: Instant) {
        if self.live.is_in_handover(now) && queueing == Queueing::Allowed {
            self.device.keep_copy(tag);
        }
    }

    /// Queues a call that the device has refused as busy. Returns `false` if the call has to fail.
    pub(super) fn requeue(&mut self, tag: Tag, inbox: &mut FrameContext<'_>) -> bool {
        let requeued = if self.live.is_handover() { self.device.requeue(tag, inbox.now) } else { None };
        let Some(reserved) = requeued else { return false };
        inbox.outbox.drop_payload((self.live.slot, tag));
        self.drop_result(tag, inbox.receiving);
        if reserved == 1 {
            let age = inbox.now.saturating_duration_since(self.live.since);
            let due = inbox.now + (age / 4).clamp(limits::HANDOVER_RETRY_MIN, limits::HANDOVER_RETRY_MAX);
            inbox.effects.requests.push(Request::RetryBusy(self.live.slot, due));
        }
        true
    }

    /// Sends the calls that [`Self::requeue`] has queued.
    pub(crate) fn retry_busy(&mut self, now: Instant, outbox: &mut Outbox, effects: &mut Effects) {
        if self.live.is_handover() {
            self.device.release_all();
            self.promote(now, outbox, effects);
            self.publish();
        }
    }
}
