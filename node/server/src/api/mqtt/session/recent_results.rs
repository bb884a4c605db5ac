//! Retains the results of idempotent calls, so that a retry does not run the handler again.
//!
//! Other devices do this themselves, but firmware rarely does. A result is retained even if it
//! arrives after its attempt has timed out.

use std::collections::VecDeque;

use rollcall_proto::device;
use rollcall_session::limits::IDEMPOTENT_FOR;
use tokio::time::Instant;

use crate::{
    api::mqtt::topics::CallId,
    limits::{MQTT_RECENT_RESULT_BYTES, MQTT_RECENT_RESULTS},
};

/// What is known about an idempotent call that was published.
pub(super) enum Known {
    /// The device has not replied yet.
    Pending,
    Result(Box<device::Result>),
    /// The device has replied, but the result did not fit.
    Lost,
}

struct Entry {
    id: CallId,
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

    /// Records that the call `id` was published. If the list is full, a finished call is evicted
    /// rather than a slow one.
    pub(super) fn expect(&mut self, id: CallId) {
        self.0.retain(|entry| entry.id != id);
        if self.0.len() >= MQTT_RECENT_RESULTS {
            self.0.remove(self.0.iter().position(|entry| entry.until.is_some()).unwrap_or(0));
        }
        self.0.push_back(Entry { id, known: Known::Pending, until: None });
    }

    /// Retains `result` if the call `id` is pending, and returns whether it was. Older results make
    /// room for it.
    pub(super) fn store(&mut self, id: CallId, result: &device::Result, now: Instant) -> bool {
        let Some(at) = self.0.iter().position(|entry| entry.id == id && entry.until.is_none()) else {
            return false;
        };
        self.0.remove(at);
        let known = Known::Result(Box::new(result.clone()));
        self.0.push_back(Entry { id, known, until: Some(now + IDEMPOTENT_FOR) });
        let mut room = MQTT_RECENT_RESULT_BYTES;
        for entry in self.0.iter_mut().rev() {
            if let Known::Result(result) = &entry.known {
                match room.checked_sub(prost::Message::encoded_len(&**result)) {
                    Some(rest) => room = rest,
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
