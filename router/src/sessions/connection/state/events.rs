//! Dispatches a connection's events, including those that race with the closing of their slot.
//!
//! An agent keeps emitting for one round trip after the node has closed its slot. Those events are
//! either delivered or counted as lost.

use std::collections::BTreeMap;

use rollcall_proto::device::CloseCode;
use tokio::time::Instant;

use super::State;
use crate::sessions::{
    connection::{
        effects::Effects,
        incoming::IncomingEvent,
        slot::{ClosedSlot, LateEvents, OpenSlot},
    },
    failures::EndCause,
};

/// The slots that the node has closed recently.
#[derive(Debug, Default)]
pub(super) struct ClosedSlots(BTreeMap<u32, ClosedSlot>);

impl State {
    pub(super) fn event(&mut self, slot: u32, event: IncomingEvent, now: Instant, effects: &mut Effects) {
        if self.context.config.events.is_none() {
            return;
        }
        if let Some(closed) = self.closed.as_mut().and_then(|all| all.0.get_mut(&slot)) {
            return closed.event(event, &self.context, now, effects);
        }
        let mut has_dropped = false;
        self.with_session(slot, now, effects, |open, inbox| {
            let status = open.event(event, inbox);
            has_dropped = open.has_dropped_events();
            status
        });
        if has_dropped {
            self.timed.insert(slot);
        }
    }

    /// Retains the state needed for late events of a session that has just left `slot`.
    pub(super) fn expect_late_events(&mut self, slot: u32, open: &OpenSlot, code: CloseCode) {
        let config = &self.context.config;
        let is_full =
            self.closed.as_ref().is_some_and(|all| all.0.len() >= config.devices_per_connection as usize);
        if config.events.is_none() || self.is_ending() || is_full {
            return;
        }
        let is_orderly = open.has_successor || code == CloseCode::GoingAway;
        let late = if is_orderly { LateEvents::Deliver } else { LateEvents::CountAsLost };
        self.closed.get_or_insert_default().0.insert(slot, ClosedSlot::new(open, late));
    }

    /// Discards the closed session of a slot that the agent is reusing.
    pub(super) fn forget_closed_slot(&mut self, slot: u32, effects: &mut Effects) {
        if let Some(mut closed) = self.closed.as_mut().and_then(|all| all.0.remove(&slot)) {
            closed.report_dropped_events(effects);
        }
    }

    /// Discards all closed slots, because no more frames will be read.
    pub(super) fn forget_closed_slots(&mut self, effects: &mut Effects) {
        if let Some(mut all) = self.closed.take() {
            all.0.values_mut().for_each(|closed| closed.report_dropped_events(effects));
        }
    }

    /// Reports the dropped events of closed slots and removes the expired slots.
    pub(super) fn tick_closed_slots(&mut self, now: Instant, effects: &mut Effects) {
        if let Some(all) = &mut self.closed {
            all.0.retain(|_, closed| closed.tick(now, effects));
        }
        self.closed.take_if(|all| all.0.is_empty());
    }

    /// Prepares for shutdown. If any device on this connection has emitted events, closes all slots
    /// but keeps reading. The agent then stops emitting and closes the connection after its last
    /// event.
    pub(crate) fn stop_events(&mut self, message: &str, effects: &mut Effects) {
        if self.is_ending() || !self.open_devices().any(OpenSlot::has_emitted) {
            return;
        }
        let open: Vec<u32> = self.open_devices().map(|open| open.live.slot).collect();
        for slot in open {
            self.close_slot_with_message(
                slot,
                EndCause::Lost,
                CloseCode::GoingAway,
                message.to_owned(),
                effects,
            );
        }
    }

    /// Returns `true` if deliverable events may still arrive for a closed slot.
    pub(crate) fn awaits_events(&self) -> bool {
        self.closed.as_ref().is_some_and(|all| all.0.values().any(ClosedSlot::delivers))
    }
}
