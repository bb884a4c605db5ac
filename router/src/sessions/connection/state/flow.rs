//! Flow control for results: the connection's window, and credit within the node's memory budget.

use rollcall_proto::device::{self, attach_response::Frame};

use super::{Slot, State, frame};
use crate::{
    load::reply_memory::Reservation,
    sessions::connection::{effects::Effects, host::Request, slot::PayloadKey},
};

impl State {
    /// Reserves the window for the result of a new call. `Window` is a control frame, so it is sent
    /// ahead of the call.
    pub(super) fn open_window(&mut self) {
        if let Some(bytes) = self.window.as_mut().and_then(|window| window.open(&self.context.reply_memory)) {
            self.outbox.push_control(frame(0, Frame::Window(device::Window { bytes })));
        }
    }

    pub(super) fn release_window(&mut self) {
        if let Some(window) = &mut self.window {
            window.release();
        }
    }

    /// Sends the agent credit for a result that fits the connection's own limit, as soon as memory
    /// for it can be reserved from the node's budget.
    pub(super) fn grant(&mut self, key: PayloadKey, bytes: u64, effects: &mut Effects) {
        // A result that is being discarded needs no memory.
        if !self.needs_memory(key) {
            return self.send_credit(key, bytes);
        }
        match self.context.reply_memory.try_reserve_reply(bytes) {
            Some(reservation) => self.reserved(key, bytes, reservation),
            None => effects.requests.push(Request::ReserveMemory { key, bytes }),
        }
    }

    /// Attaches `reservation` to its result, if that is still arriving, and sends the credit.
    pub(crate) fn reserved(&mut self, key: PayloadKey, bytes: u64, reservation: Reservation) {
        if let Some(Slot::Open(open)) = self.slots.get_mut(&key.0) {
            open.keep_reservation(key.1, reservation);
        }
        self.send_credit(key, bytes);
    }

    fn needs_memory(&self, (slot, tag): PayloadKey) -> bool {
        matches!(self.slots.get(&slot), Some(Slot::Open(open)) if open.is_assembling(tag))
    }

    fn send_credit(&mut self, (slot, tag): PayloadKey, bytes: u64) {
        if !self.is_ending() {
            let credit = device::Credit { tag: tag.0, bytes, messages: 0 };
            self.outbox.push_control(frame(slot, Frame::Credit(credit)));
        }
    }
}
