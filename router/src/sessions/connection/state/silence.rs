//! Measures a connection's round-trip time, and acts on the decisions of `Liveness`.

use tokio::time::Instant;

use super::{Slot, State, Sweep};
use crate::{
    limits,
    sessions::connection::{
        effects::Effects, host::Request, incoming::IncomingFrame, liveness::LivenessAction,
    },
};

impl State {
    /// Starts waiting for a sign of life, because a call was written or a result is incomplete.
    pub(super) fn expect_response(&mut self, now: Instant, effects: &mut Effects) {
        if !self.transport.answers_pings() || self.context.config.silent_after.is_none() {
            return;
        }
        self.liveness.expect_response(now, || self.socket.reads());
        if !std::mem::replace(&mut self.is_watched, true) {
            effects.requests.push(Request::WatchForSilence);
        }
    }

    /// Records that a frame has arrived.
    pub(super) fn frame_received(&mut self, now: Instant) {
        self.last_received = now;
        if self.liveness.frame_received() {
            for open in self.open_devices() {
                tracing::info!(device = %open.live.key, "silent device is responding again");
                open.live.status.set_silent(false);
            }
        }
    }

    /// Processes frames that are no sign of life, because the transport has generated them.
    pub(crate) fn receive_generated(
        &mut self,
        frames: &mut Vec<IncomingFrame>,
        now: Instant,
        effects: &mut Effects,
    ) {
        let last_received = self.last_received;
        self.receive(frames, None, now, effects);
        self.last_received = last_received;
    }

    /// Updates the round-trip time if the pong's `number` matches the latest ping. An unprompted pong
    /// after a large payload shows that the agent is reading it, however slowly.
    pub(super) fn pong_received(&mut self, number: u64, now: Instant) {
        if let Some(pacer) = &mut self.pacer {
            pacer.pong_received(number, now);
        }
        if number == 0 && self.liveness.has_unanswered_payload() {
            self.stuck_since = self.stuck_since.map(|_| now);
            for slot in self.slots.values_mut() {
                if let Slot::Open(open) = slot {
                    open.postpone_probe(now);
                }
            }
        }
        if number != 0 && number == u64::from(self.pings) {
            // Let the estimate at most double, so that one pause of the device does not inflate it.
            let limit = (self.round_trip.unwrap_or_default() * 2)
                .clamp(limits::USUAL_ROUND_TRIP, limits::MAX_ROUND_TRIP);
            self.round_trip = Some(now.saturating_duration_since(self.last_ping).min(limit));
        }
    }

    /// Pings the agent or marks its devices as silent, if a call has gone unanswered. Returns `true`
    /// if the connection needs further checks.
    pub(crate) fn check_silence(&mut self, sweep: Sweep, now: Instant, effects: &mut Effects) -> bool {
        if sweep == Sweep::Lenient {
            self.liveness.restart(now);
        }
        let round_trips = self.round_trip.unwrap_or_default() * limits::SILENT_ROUND_TRIPS;
        let timeout = self.context.config.silent_after.unwrap_or_default().max(round_trips);
        match self.liveness.check(timeout, self.socket.reads(), now) {
            Some(LivenessAction::Ping) => self.probe(now),
            Some(LivenessAction::MarkSilent) if !self.is_ending() => self.mark_silent(now, effects),
            Some(LivenessAction::MarkSilent) | None => {}
        }
        self.is_watched = self.liveness.needs_checks() && !self.is_ending();
        self.is_watched
    }

    fn mark_silent(&mut self, now: Instant, effects: &mut Effects) {
        self.context.metrics.silences.increment(1);
        let silence = self.silence(now);
        for slot in self.slots.values_mut() {
            if let Slot::Open(open) = slot {
                open.mark_silent(silence, now, &mut self.outbox, effects);
                open.publish();
            }
        }
    }
}
