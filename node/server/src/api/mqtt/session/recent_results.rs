//! Retains the results of idempotent calls, so that a retry does not run the handler again.
//!
//! Other devices do this themselves, but firmware rarely does. A result is retained even if it
//! arrives after its attempt has timed out.

use std::collections::VecDeque;

use rollcall_proto::device;
use rollcall_registry::model::ids::DeviceCommandId;
use rollcall_session::limits::IDEMPOTENT_FOR;
use tokio::time::Instant;

use crate::{
    api::mqtt::topics::CallId,
    limits::{MQTT_RECENT_RESULT_BYTES, MQTT_RECENT_RESULTS, MQTT_REPEAT_AFTER},
};

/// What is known about an idempotent call that was published.
pub(super) enum Known {
    /// The handler may be running. The call is not published again before `repeat_at`, which its first
    /// timeout sets. A device command is never published again on this connection.
    Pending {
        repeat_at: Option<Instant>,
    },
    /// The call was published on an earlier connection, or the device was busy. It may be published
    /// again, but a result is still accepted.
    Repeatable,
    Result(Box<device::Result>),
    /// The device has replied, but the result did not fit.
    Lost,
}

struct Entry {
    id: CallId,
    command: Option<DeviceCommandId>,
    known: Known,
    /// `None` while the call is pending.
    until: Option<Instant>,
}

/// The latest idempotent calls of one connection, oldest first.
#[derive(Default)]
pub(super) struct RecentResults(VecDeque<Entry>);

impl RecentResults {
    pub(super) fn get(&self, id: CallId) -> Option<&Known> {
        self.0.iter().find(|entry| entry.id == id).map(|entry| &entry.known)
    }

    pub(super) fn has_pending(&self) -> bool {
        self.0.iter().any(|entry| entry.until.is_none())
    }

    /// Returns the device command that the call `id` delivers, if any.
    pub(super) fn command(&self, id: CallId) -> Option<DeviceCommandId> {
        self.0.iter().find(|entry| entry.id == id)?.command
    }

    /// Records that a result of the call `id` may arrive. If the list is full, a finished call is evicted
    /// rather than a slow one, and a device command last.
    pub(super) fn expect(&mut self, id: CallId, command: Option<DeviceCommandId>, known: Known) {
        self.0.retain(|entry| entry.id != id);
        if self.0.len() >= MQTT_RECENT_RESULTS {
            let entries = self.0.iter().enumerate();
            let evicted = entries.min_by_key(|(_, entry)| {
                (entry.until.is_none(), entry.until.is_none() && entry.command.is_some())
            });
            self.0.remove(evicted.map_or(0, |(at, _)| at));
        }
        self.0.push_back(Entry { id, command, known, until: None });
    }

    /// Records that no caller is waiting for the call `id` any more.
    pub(super) fn abandon(&mut self, id: CallId, now: Instant) {
        if let Some(Entry { command: None, known: Known::Pending { repeat_at }, .. }) = self.pending(id) {
            repeat_at.get_or_insert(now + MQTT_REPEAT_AFTER);
        }
    }

    /// Records that the device did not start the call `id`. Returns whether the call was pending.
    pub(super) fn refuse(&mut self, id: CallId) -> bool {
        self.pending(id).map(|entry| entry.known = Known::Repeatable).is_some()
    }

    fn pending(&mut self, id: CallId) -> Option<&mut Entry> {
        self.0.iter_mut().find(|entry| entry.id == id && entry.until.is_none())
    }

    /// Retains `result` if the call `id` is pending, and returns whether it was. Older results make
    /// room for it.
    pub(super) fn store(&mut self, id: CallId, result: &device::Result, now: Instant) -> bool {
        let Some(at) = self.0.iter().position(|entry| entry.id == id && entry.until.is_none()) else {
            return false;
        };
        let command = self.0.remove(at).and_then(|entry| entry.command);
        let known = Known::Result(Box::new(result.clone()));
        self.0.push_back(Entry { id, command, known, until: Some(now + IDEMPOTENT_FOR) });
        let mut free_bytes = MQTT_RECENT_RESULT_BYTES;
        for entry in self.0.iter_mut().rev() {
            if let Known::Result(result) = &entry.known {
                match free_bytes.checked_sub(prost::Message::encoded_len(&**result)) {
                    Some(rest) => free_bytes = rest,
                    None => entry.known = Known::Lost,
                }
            }
        }
        true
    }

    /// Returns when [`Self::expire`] must be called next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.0.iter().filter_map(|entry| entry.until).min()
    }

    pub(super) fn expire(&mut self, now: Instant) {
        self.0.retain(|entry| entry.until.is_none_or(|until| now < until));
        if self.0.is_empty() {
            self.0.shrink_to_fit();
        }
    }
}
