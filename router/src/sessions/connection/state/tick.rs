//! A connection's periodic work.

use rollcall_proto::device::CloseCode;
use tokio::time::Instant;

use super::{Slot, State, Sweep};
use crate::{limits, sessions::connection::effects::Effects};

/// The number of parts into which `State::called_after` divides a heartbeat interval.
pub(super) const INTERVAL_PARTS: u8 = 32;
const _: () = assert!(limits::BUSY_PING_INTERVALS * INTERVAL_PARTS as u32 <= u8::MAX as u32);

impl State {
    /// Closes the connection if it has been silent or stalled for two heartbeat intervals.
    /// Otherwise sends a ping if one is due and runs the timers of its slots.
    pub(crate) fn tick(&mut self, sweep: Sweep, now: Instant, effects: &mut Effects) {
        let interval = self.heartbeat;
        if self.is_ending() {
            return;
        }
        // On a slow link, a single chunk can take longer than two intervals to arrive.
        let is_receiving = self.liveness.is_receiving_payload(self.socket.reads());
        let is_mid_frame = self.liveness.is_mid_frame(self.socket.reads());
        if is_receiving && is_mid_frame && self.silence(now) >= limits::SLOW_FRAME {
            self.liveness.allow_for_congestion(now);
        }
        if is_receiving && self.silence(now) >= interval {
            self.last_received = now;
        }
        let has_heartbeats = self.transport.has_heartbeats();
        let may_time_out = has_heartbeats && sweep == Sweep::Strict;
        // On a slow link, pings wait behind large payloads.
        if may_time_out && self.silence(now) >= interval * 2 && !self.liveness.is_delivering(now) {
            return self.close_with(
                CloseCode::Heartbeat,
                "heartbeat timeout: no frame received for two heartbeat intervals".to_owned(),
                now,
                effects,
            );
        }
        let stuck =
            self.stuck_since.is_some_and(|since| now.saturating_duration_since(since) >= interval * 2);
        let stuck = stuck && may_time_out;
        if stuck || self.outbox.queued_control() > limits::OUTBOX_CONTROL_FRAMES {
            let message = "the agent is not reading from its connection fast enough".to_owned();
            return self.close_with(CloseCode::TooSlow, message, now, effects);
        }
        if has_heartbeats && self.is_ping_due(now) {
            self.probe(now);
        }
        self.tick_closed_slots(now, effects);
        let mut expects_chunks = false;
        for slot in std::mem::take(&mut self.timed) {
            if let Some(Slot::Open(open)) = self.slots.get_mut(&slot) {
                if is_receiving && (is_mid_frame || open.has_partial_results()) {
                    open.postpone_probe(now);
                }
                open.tick(now, &mut self.outbox, effects);
                open.discard_abandoned_results(self.outbox.flow(), &mut self.receiving);
                expects_chunks |= open.has_partial_results();
                if self.liveness.is_silent() {
                    open.release_unused_memory();
                }
                open.publish();
                if open.needs_ticks(now) {
                    self.timed.insert(slot);
                }
            }
            self.free_if_retired(slot, now, effects);
        }
        // Every slot with calls is in `timed`, so an empty set means that no result can arrive.
        if self.timed.is_empty() {
            self.release_window();
        }
        if expects_chunks {
            self.expect_response(now, effects);
        }
    }

    pub(super) fn call_written(&mut self, now: Instant) {
        let intervals = now.saturating_duration_since(self.last_ping).div_duration_f32(self.heartbeat);
        self.called_after = (intervals * f32::from(INTERVAL_PARTS)) as u8;
    }

    /// A call and any frame after it show both ends that the connection works, so they replace a ping. Pings
    /// still measure the round-trip time occasionally.
    fn is_ping_due(&self, now: Instant) -> bool {
        let has_passed = |since: Instant, intervals| now >= since + self.heartbeat * intervals;
        let called =
            self.last_ping + self.heartbeat * u32::from(self.called_after) / u32::from(INTERVAL_PARTS);
        let is_measured = self.transport.answers_pings() && self.round_trip.is_some();
        let may_skip = is_measured && !has_passed(called.min(self.last_received), 1);
        has_passed(self.last_ping, if may_skip { limits::BUSY_PING_INTERVALS } else { 1 })
    }

    /// Sends a ping if one would be due on a connection with the node's shortest heartbeat interval.
    pub(crate) fn ping_at_shortest_interval(&mut self, now: Instant) {
        // Do not pile up pings for an agent that is not reading.
        let is_due = now.saturating_duration_since(self.last_ping) >= self.context.config.heartbeat_interval;
        if is_due && self.transport.has_heartbeats() && self.outbox.queued_control() == 0 {
            self.probe(now);
        }
    }
}
