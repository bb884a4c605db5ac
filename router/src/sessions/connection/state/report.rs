//! Builds a session's status report for operators.

use tokio::time::Instant;

use super::{Slot, State};
use crate::{
    placement::devices::Intake,
    sessions::{
        live_device::LiveSession,
        report::{SessionReport, SessionState},
    },
};

impl State {
    /// Returns the current state of the session `live`, or `None` if it is not on this connection.
    pub(crate) fn report(&self, live: &LiveSession, now: Instant) -> Option<SessionReport> {
        let open = match self.slots.get(&live.slot) {
            Some(Slot::Open(open)) if open.live.epoch == live.epoch => open,
            Some(_) | None => self.detached.get(&live.epoch)?,
        };
        let state = match (open.detachment, open.live.load().intake) {
            (Some(_), _) => SessionState::Detached,
            (None, _) if self.liveness.is_silent() => SessionState::Silent,
            (None, _) if open.live.status.is_moving() => SessionState::Detached,
            (None, _) if open.live.status.is_stopping() => SessionState::Ready,
            (None, Intake::Nothing) => SessionState::Ejected,
            (None, Intake::Calls) if open.live.status.is_unsubscribed() => SessionState::Unsubscribed,
            (None, Intake::Calls) if open.live.status.is_asleep() => SessionState::Silent,
            (None, Intake::Calls) => SessionState::Ready,
        };
        Some(SessionReport {
            epoch: live.epoch,
            remote_addr: open.live.connection.remote_addr.as_ref().into(),
            transport: self.transport,
            state,
            is_site_lost: open.live.status.is_suspect(),
            failing: open.live.status.failing(now),
            connected_for: now.saturating_duration_since(open.live.since),
            silent_for: self.silence(now),
            heartbeat: self.heartbeat,
            running: open.device.occupied(),
            waiting: u32::try_from(open.device.queued()).unwrap_or(u32::MAX),
            capacity: open.device.limit(now),
        })
    }
}
