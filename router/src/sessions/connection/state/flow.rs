//! Flow control for results: the connection's window, and credit within the node's memory budget.

use rollcall_proto::device::{self, attach_response::Frame};
use rollcall_registry::rng::SeededMap;
use tokio::sync::oneshot;

use super::{Slot, State, frame};
use crate::{
    load::reply_memory::Reservation,
    sessions::connection::{
        effects::Effects,
        host::Request,
        slot::{PayloadKey, ResultMemory},
    },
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
        let Some(memory) = result_memory(&mut self.slots, key) else { return self.send_credit(key, bytes) };
        if let Some(reservation) = self.context.reply_memory.try_reserve_reply(bytes) {
            return self.reserved(key, bytes, reservation);
        }
        let (cancel, cancelled) = oneshot::channel();
        *memory = ResultMemory::Awaited { _cancel: cancel };
        effects.requests.push(Request::ReserveMemory { key, bytes, cancelled });
    }

    /// Attaches `reservation` to its result and sends the credit, if the result is still arriving.
    pub(crate) fn reserved(&mut self, key: PayloadKey, bytes: u64, reservation: Reservation) {
        if let Some(memory) = result_memory(&mut self.slots, key) {
            *memory = ResultMemory::Reserved(reservation);
            self.send_credit(key, bytes);
        }
    }

    fn send_credit(&mut self, (slot, tag): PayloadKey, bytes: u64) {
        if !self.is_ending() {
            let credit = device::Credit { tag: tag.0, bytes, messages: 0 };
            self.outbox.push_control(frame(slot, Frame::Credit(credit)));
        }
    }
}

fn result_memory(slots: &mut SeededMap<u32, Slot>, (slot, tag): PayloadKey) -> Option<&mut ResultMemory> {
    match slots.get_mut(&slot)? {
        Slot::Open(open) => open.result_memory(tag),
        Slot::Opening(_) => None,
    }
}
