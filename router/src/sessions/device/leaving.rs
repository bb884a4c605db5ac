//! The calls of a device that leaves its session as planned: it is stopping or moving.

use tokio::time::Instant;

use super::{Device, EndedCall, Phase, SessionMode};

impl<W, C> Device<W, C> {
    pub(crate) fn mode(&self) -> SessionMode {
        self.mode
    }

    /// Refuses new calls and ends the unsent ones, because the agent is stopping.
    pub(crate) fn stop(&mut self, ended: &mut Vec<EndedCall<W>>) {
        if matches!(self.mode, SessionMode::Serving | SessionMode::Ejected) {
            self.mode = SessionMode::Stopping;
            self.end_unsent(ended);
        }
    }

    /// Keeps all unsent calls in the queue until the session ends. They are then certainly not
    /// executed, and can follow the device to its next session.
    pub(crate) fn hold(&mut self, now: Instant) {
        if !matches!(self.mode, SessionMode::Serving | SessionMode::Ejected) {
            return;
        }
        self.mode = SessionMode::Moving;
        for tag in self.calls.unsent() {
            let Some(entry) = self.calls.get_mut(tag).filter(|entry| entry.occupies()) else { continue };
            let phase = std::mem::replace(&mut entry.phase, Phase::Cancelling { since: now });
            let Phase::Ready { content, since, .. } = phase else { continue };
            entry.phase = Phase::Queued { content, since };
            self.queue.push(tag, entry.deadline);
            self.occupied -= 1;
        }
    }

    /// Returns `true` if a caller is waiting for a call that was sent.
    pub(crate) fn is_awaited(&self) -> bool {
        self.calls.sent().any(|entry| entry.waiter.is_some())
    }
}
