//! Slows down a client that publishes events faster than its rate limit allows.
//!
//! A client deletes a message once it is acknowledged, so the router must not drop it afterwards. This
//! module tracks the router's rate limit, and keeps an event with QoS 1 or 2 unacknowledged until it
//! fits. Later events and acknowledgements wait behind it, because MQTT keeps both in order.
//!
//! The delay makes some clients retransmit. MQTT would treat a copy that arrives after the acknowledgement as
//! a new message, so the delayed events are remembered for a while.

use std::{
    collections::VecDeque,
    hash::{DefaultHasher, Hash, Hasher},
};

use mqtt_proto::QosPid;
use rollcall_router::IncomingEvent;
use rollcall_session::{
    event_cost,
    limits::{EVENT_BURST, EVENT_BYTES},
};
use tokio::time::Instant;

use crate::{
    api::mqtt::encode::PublishResult,
    limits::{
        MQTT_BACKLOG_BYTES, MQTT_DELAYED_EVENT_RETENTION, MQTT_DELAYED_EVENTS, MQTT_EVENT_RESERVE,
        MQTT_HEAD_BYTES,
    },
};

/// What remains to be done for a PUBLISH: pass on its event, and acknowledge it.
pub(super) struct Message {
    pub(super) event: Option<Box<IncomingEvent>>,
    pub(super) qos: QosPid,
    pub(super) result: PublishResult,
    pub(super) is_resent: bool,
}

impl Message {
    /// Estimates the memory that the message uses.
    fn bytes(&self) -> usize {
        let of_event = |incoming: &IncomingEvent| {
            let names = incoming.event.name.len() + incoming.event.content_type.len();
            let entries = incoming.metadata.capacity() * size_of::<(String, String)>();
            size_of::<IncomingEvent>() + names + entries + incoming.bytes()
        };
        size_of::<Self>() + self.event.as_deref().map_or(0, of_event)
    }
}

/// The messages of one client that wait for the rate limit, oldest first.
pub(super) struct Backlog {
    waiting: VecDeque<Message>,
    bytes: usize,
    /// The time until which the events so far have used up the allowed rate.
    used_until: Instant,
    delayed: Option<Box<Delayed>>,
    /// Keeps messages waiting as if the rate limit were reached.
    pub(super) is_paused: bool,
}

/// The latest events with QoS 1 that were acknowledged late.
struct Delayed {
    fingerprints: VecDeque<u64>,
    until: Instant,
}

/// Identifies an event with QoS 1. Its content is included, because clients reuse packet identifiers.
fn fingerprint(qos: QosPid, incoming: &IncomingEvent) -> Option<u64> {
    let QosPid::Level1(id) = qos else { return None };
    let mut hasher = DefaultHasher::new();
    (id.value(), &incoming.event.name, &incoming.event.payload).hash(&mut hasher);
    Some(hasher.finish())
}

impl Backlog {
    pub(super) fn new(now: Instant) -> Self {
        Self { waiting: VecDeque::new(), bytes: 0, used_until: now, delayed: None, is_paused: false }
    }

    /// Returns `message` if it can be handled immediately, and keeps it otherwise.
    pub(super) fn offer(&mut self, message: Message, now: Instant) -> Option<Message> {
        let may_pass = match (&message.event, message.qos) {
            (None, QosPid::Level0) => true,
            (None, _) | (_, QosPid::Level0) => self.waiting.is_empty(),
            _ => self.waiting.is_empty() && self.has_capacity(now),
        };
        if may_pass {
            self.charge(&message, now);
            return Some(message);
        }
        self.bytes += message.bytes();
        self.waiting.push_back(message);
        None
    }

    /// Removes the oldest message if it is due.
    pub(super) fn next_due(&mut self, now: Instant) -> Option<Message> {
        self.delayed.take_if(|delayed| delayed.until <= now);
        let message = self.has_capacity(now).then(|| self.waiting.pop_front())??;
        self.bytes -= message.bytes();
        self.remember(&message, now);
        self.charge(&message, now);
        if self.waiting.is_empty() {
            self.waiting.shrink_to_fit();
        }
        Some(message)
    }

    /// Removes all messages.
    pub(super) fn take(&mut self) -> VecDeque<Message> {
        self.bytes = 0;
        std::mem::take(&mut self.waiting)
    }

    /// Returns when [`Self::next_due`] must be called next.
    pub(super) fn deadline(&self) -> Option<Instant> {
        (!self.waiting.is_empty() && !self.is_paused)
            .then(|| self.used_until + MQTT_EVENT_RESERVE - EVENT_BURST)
            .or_else(|| Some(self.delayed.as_ref()?.until))
    }

    /// Returns whether a message with this packet identifier is waiting.
    pub(super) fn will_acknowledge(&self, qos: QosPid) -> bool {
        qos != QosPid::Level0 && self.waiting.iter().any(|message| message.qos == qos)
    }

    /// Returns whether this event was recently passed on after a delay.
    pub(super) fn was_delayed(&self, qos: QosPid, event: &IncomingEvent) -> bool {
        let Some(delayed) = &self.delayed else { return false };
        fingerprint(qos, event).is_some_and(|fingerprint| delayed.fingerprints.contains(&fingerprint))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.bytes >= MQTT_BACKLOG_BYTES
    }

    fn remember(&mut self, message: &Message, now: Instant) {
        let Some(fingerprint) = message.event.as_ref().and_then(|event| fingerprint(message.qos, event))
        else {
            return;
        };
        let until = now + MQTT_DELAYED_EVENT_RETENTION;
        let delayed =
            self.delayed.get_or_insert_with(|| Box::new(Delayed { fingerprints: VecDeque::new(), until }));
        delayed.until = until;
        delayed.fingerprints.truncate(MQTT_DELAYED_EVENTS - 1);
        delayed.fingerprints.push_front(fingerprint);
    }

    fn has_capacity(&self, now: Instant) -> bool {
        !self.is_paused && self.used_until + MQTT_EVENT_RESERVE <= now + EVENT_BURST
    }

    fn charge(&mut self, message: &Message, now: Instant) {
        let Some(event) = &message.event else { return };
        // The router does not charge the events with QoS 0 that it drops, so it is never further ahead.
        let limit = now + EVENT_BURST + event_cost(EVENT_BYTES + MQTT_HEAD_BYTES);
        self.used_until = (self.used_until.max(now) + event_cost(event.bytes())).min(limit);
    }
}
