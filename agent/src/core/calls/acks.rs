//! Keeps sent results until their node has acknowledged them.

use std::time::Duration;

use super::{Calls, ConnectionId};
use crate::core::{call_result::CallResult, slot_of, unacknowledged::Unacknowledged};

impl Calls {
    pub(crate) fn has_unacknowledged(&self, connection: ConnectionId) -> bool {
        self.unacknowledged.get(&connection).is_some_and(|results| !results.is_empty())
    }

    /// Records that an `AckRequest` was queued on `connection`.
    pub(crate) fn ack_requested(&mut self, connection: ConnectionId) {
        self.unacknowledged.get_mut(&connection).into_iter().for_each(Unacknowledged::request);
    }

    /// Moves the results that an `Ack` covers to the replay buffer, because the node may still fail
    /// before it has forwarded them.
    pub(crate) fn acknowledged(&mut self, connection: ConnectionId, now: Duration) {
        let Some(results) = self.unacknowledged.get_mut(&connection) else { return };
        for (device, result) in results.acknowledge() {
            self.ended_calls.add(device, result.token.clone(), now + self.awaited_for);
            self.replay_buffer.acknowledged(device, result, now + self.awaited_for);
        }
    }

    /// Keeps a result that was sent on `connection` until its acknowledgement.
    pub(super) fn keep_sent(&mut self, connection: ConnectionId, device: usize, result: CallResult) {
        self.unacknowledged.entry(connection).or_default().push(device, result);
    }

    /// Moves the unacknowledged results of a lost connection or slot to the replay buffer.
    pub(super) fn recover_unacknowledged(
        &mut self,
        connection: ConnectionId,
        slot: Option<u32>,
        now: Duration,
    ) {
        let Some(results) = self.unacknowledged.get_mut(&connection) else { return };
        for (device, result) in results.take(|device| slot.is_none_or(|slot| slot == slot_of(device))) {
            self.ended_calls.add(device, result.token.clone(), now + self.awaited_for);
            self.replay_buffer.unsent(device, result, now);
        }
        if slot.is_none() {
            self.unacknowledged.remove(&connection);
        }
    }
}
