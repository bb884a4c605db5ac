//! Support for re-announcing sessions after the node has regained its lease: pinging the agent, and
//! switching a session to its new epoch.

use std::sync::Arc;

use rollcall_proto::device::{self, attach_response::Frame};
use rollcall_registry::model::ids::Epoch;
use tokio::time::Instant;

use super::{Phase, State, frame};
use crate::sessions::{connection::effects::Effects, live_device::LiveSession, table::transition::Event};

impl State {
    /// Replaces the session with the epoch `previous` by its re-announced version `live`, and
    /// queues `Attached`. Returns `false` if the session has ended or was superseded.
    pub(crate) fn renewed(
        &mut self,
        previous: Epoch,
        live: Arc<LiveSession>,
        attached: device::Attached,
        now: Instant,
        effects: &mut Effects,
    ) -> bool {
        let slot = live.slot;
        let Some((outbox, open)) = self.open_slot(slot, previous) else { return false };
        if open.has_successor {
            return false;
        }
        // Add the new epoch first, so that the device is never missing from its groups.
        effects.changes.push((live.epoch, Event::Renewed(Arc::clone(&live))));
        effects.changes.push((previous, Event::Replaced(Arc::clone(&open.live))));
        outbox.push_control(frame(slot, Frame::Attached(attached)));
        open.renew(live, now, outbox, effects);
        open.publish();
        true
    }

    /// Pings the agent immediately.
    pub(crate) fn probe(&mut self, now: Instant) {
        if self.phase == Phase::Talking {
            (self.last_ping, self.called_after) = (now, 0);
            self.pings = self.pings.checked_add(1).unwrap_or(1);
            self.outbox.push_control(frame(0, Frame::Ping(device::Ping { number: self.pings.into() })));
        }
    }
}
