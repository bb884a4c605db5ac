//! Turns the client's PUBLISH packets into the results of calls, and into events.
//!
//! An acknowledgement means that the node has passed an event on to its subscribers. Nothing is stored.

use std::{collections::BTreeSet, mem};

use mqtt_proto::{Pid, QosPid};
use rollcall_proto::{
    device::{self, Event, RefusedReason},
    text::shortened,
};
use rollcall_router::{IncomingEvent, IncomingFrame};
use rollcall_session::marked_error;
use rollcall_session::{
    InvalidEvent, RESERVED_TOPICS, check_event,
    limits::{ERROR_MESSAGE_BYTES, EVENT_BYTES, EVENT_TYPE_BYTES, NAME_BYTES},
};
use tokio::time::Instant;

use super::{Effects, Ignored, SLOT, Session, backlog::Message, requests::is_request};
use crate::{
    api::mqtt::{
        encode::PublishResult,
        packet::Publish,
        topics::{CallId, ResultKind, result_of},
    },
    events::DeviceReceipts,
};

/// The state of the receipts that the device may have left on other nodes.
pub(super) enum EarlierReceipts {
    /// The client has not continued an exchange from an earlier connection.
    Unneeded,
    /// Holds the identifiers that were released in the meantime.
    Awaited(BTreeSet<u16>),
    Adopted,
}

impl Session {
    /// Makes the session recognize the QoS 2 events of the device's earlier connections.
    pub(in crate::api::mqtt) fn share_receipts(&mut self, receipts: DeviceReceipts) {
        self.receipts = Some(receipts);
    }

    /// Holds back events until the receipts of other nodes have arrived, at most once per connection.
    fn await_receipts(&mut self, effects: &mut Effects) {
        if self.receipts.is_some() && matches!(self.earlier_receipts, EarlierReceipts::Unneeded) {
            self.earlier_receipts = EarlierReceipts::Awaited(BTreeSet::new());
            self.backlog.is_paused = true;
            effects.needs_receipts = true;
        }
    }

    /// Continues after the receipts of other nodes have been adopted.
    pub(in crate::api::mqtt) fn receipts_arrived(&mut self, now: Instant, effects: &mut Effects) {
        if let EarlierReceipts::Awaited(released) =
            mem::replace(&mut self.earlier_receipts, EarlierReceipts::Adopted)
        {
            self.forget_receipts(released);
        }
        self.backlog.is_paused = false;
        self.release_backlog(now, effects);
    }

    /// Makes a resent message with one of these identifiers a new event.
    pub(in crate::api::mqtt) fn forget_receipts(&self, ids: impl IntoIterator<Item = u16>) {
        if let Some(receipts) = &self.receipts {
            ids.into_iter().for_each(|id| receipts.release(id));
        }
    }

    /// Handles and acknowledges a PUBLISH.
    pub(super) fn published(&mut self, publish: Publish, now: Instant, effects: &mut Effects) {
        let qos = publish.qos;
        // Some clients retransmit on a timer. The original is acknowledged in its turn.
        if publish.is_resent && self.backlog.will_acknowledge(qos) {
            return;
        }
        let is_duplicate = matches!(qos, QosPid::Level2(id) if self.unreleased.contains(&id.value()));
        if qos != QosPid::Level0 {
            self.resends_progressed(now);
        }
        let is_resent = publish.is_resent;
        let (event, result) = match result_of(&publish.topic) {
            _ if is_duplicate => (None, PublishResult::Accepted),
            None if is_request(&publish) => {
                self.requested(publish, effects);
                (None, PublishResult::Accepted)
            }
            Some((kind, id)) => {
                self.result(kind, id, publish, now, effects);
                (None, PublishResult::Accepted)
            }
            None => event(publish, effects),
        };
        if let (QosPid::Level2(id), PublishResult::Accepted) = (qos, result) {
            self.unreleased.insert(id.value());
        }
        // A retransmission can cross the acknowledgement that the node has delayed.
        let event = event.filter(|event| !(is_resent && self.backlog.was_delayed(qos, event)));
        if is_resent && event.is_some() && matches!(qos, QosPid::Level2(_)) {
            self.await_receipts(effects);
        }
        if let Some(message) = self.backlog.offer(Message { event, qos, result, is_resent }, now) {
            self.pass_on(message, now, effects);
        }
    }

    /// Handles the messages that the rate limit now admits.
    pub(super) fn release_backlog(&mut self, now: Instant, effects: &mut Effects) {
        while let Some(message) = self.backlog.next_due(now) {
            // The client may be blocked until it receives this acknowledgement.
            self.keep_alive_start = now;
            self.resends_progressed(now);
            self.pass_on(message, now, effects);
        }
    }

    /// Empties the backlog of a connection that is ending. The client still has its unacknowledged events.
    /// The router delivers those with QoS 0, or counts them as lost.
    pub(super) fn abandon_backlog(&mut self, effects: &mut Effects) {
        let mut unacknowledged = 0;
        for message in self.backlog.take() {
            match message.qos {
                QosPid::Level0 => {
                    effects.events.extend(message.event.map(|event| IncomingFrame::Event(SLOT, event)))
                }
                _ => unacknowledged += usize::from(message.event.is_some()),
            }
        }
        if unacknowledged > 0 {
            let reason = format!(
                "the connection ended while {unacknowledged} unacknowledged events waited for the rate limit"
            );
            effects.ignored.push((Ignored::Event, reason));
        }
    }

    fn pass_on(&self, mut message: Message, now: Instant, effects: &mut Effects) {
        if let (QosPid::Level2(id), Some(incoming), Some(receipts)) =
            (message.qos, &message.event, &self.receipts)
        {
            if message.is_resent && receipts.contains(id.value(), &incoming.event) {
                message.event = None;
            } else {
                receipts.insert(id.value(), &incoming.event, now);
                effects.receipts.push(id.value());
            }
        }
        effects.events.extend(message.event.map(|event| IncomingFrame::Event(SLOT, event)));
        self.encoder.acknowledge(message.qos, message.result, &mut effects.output);
    }

    /// Handles PUBREL. An unknown identifier is from an earlier connection, and is completed too.
    pub(super) fn released(&mut self, id: Pid, now: Instant, effects: &mut Effects) {
        self.resends_progressed(now);
        if !self.unreleased.remove(&id.value()) {
            self.await_receipts(effects);
        }
        if let EarlierReceipts::Awaited(released) = &mut self.earlier_receipts {
            released.insert(id.value());
        }
        self.forget_receipts([id.value()]);
        self.encoder.complete(id, &mut effects.output);
    }

    fn result(
        &mut self,
        kind: ResultKind,
        id: Option<CallId>,
        publish: Publish,
        now: Instant,
        effects: &mut Effects,
    ) {
        // Attempts of an idempotent call share an ID. A repeated `busy` refers to an earlier attempt,
        // and so does a message whose payload was discarded because no call was running.
        let is_stale = (kind == ResultKind::Busy && publish.is_resent)
            || (publish.payload.is_none() && publish.payload_bytes <= self.options.max_payload_bytes);
        let topic = publish.topic.clone();
        let ignore = |effects: &mut Effects| {
            let reason = format!("`{topic}` does not name a call that is running on this connection");
            effects.ignored.push((Ignored::Reply, reason));
        };
        let Some(id) = id.filter(|_| !is_stale) else { return ignore(effects) };
        let result = to_result(kind, publish);
        let is_retained = match &result {
            Ok(result) => self.recent_results.store(id, result, now),
            Err(_) => self.recent_results.refuse(id),
        };
        if is_retained
            && let (Some(command), Ok(result)) = (self.recent_results.command(id), &result)
            && result.payload_bytes == result.payload.len() as u64
        {
            effects.late_results.push((command, result.clone()));
            self.resend_wait.take_if(|_| !self.recent_results.has_pending());
        }
        match (self.finish(id), result) {
            (None, _) if is_retained => {}
            (None, _) => ignore(effects),
            (Some(call), result) if call.abandoned_at.is_some() => {
                effects.confirm_cancel(call.tag, result.is_ok())
            }
            (Some(call), Ok(result)) => effects.result(call.tag, result),
            (Some(call), Err(message)) => effects.refuse(call.tag, RefusedReason::Busy, message),
        }
    }
}

/// Converts a device's message to a result without a tag, or to the text of a `busy` refusal.
fn to_result(kind: ResultKind, publish: Publish) -> Result<device::Result, String> {
    let text = || {
        let payload = publish.payload.as_deref().unwrap_or_default();
        shortened(String::from_utf8_lossy(payload).into_owned(), ERROR_MESSAGE_BYTES)
    };
    match kind {
        ResultKind::Busy => Err(text()),
        ResultKind::Error => {
            let message = Some(text()).filter(|text| !text.is_empty());
            let message = message.unwrap_or_else(|| "the device reported an error".to_owned());
            let error = marked_error(message, |key| publish.user_properties.get(key).map(String::as_str));
            Ok(device::Result { error: Some(error), ..device::Result::default() })
        }
        // If the payload was discarded, the router fails the call because of `payload_bytes`.
        ResultKind::Reply => Ok(device::Result {
            payload: publish.payload.unwrap_or_default().into(),
            payload_bytes: publish.payload_bytes as u64,
            content_type: publish.content_type,
            metadata: publish.user_properties,
            ..device::Result::default()
        }),
    }
}

fn event(publish: Publish, effects: &mut Effects) -> (Option<Box<IncomingEvent>>, PublishResult) {
    let Publish { topic, payload, payload_bytes, content_type, user_properties: metadata, .. } = publish;
    let (result, reason) = match check_event(&topic, payload_bytes, &content_type) {
        Ok(()) => {
            let payload = payload.unwrap_or_default().into();
            let event = Event { name: topic.to_string(), payload, content_type, ..Event::default() };
            return (Some(Box::new(IncomingEvent { event, metadata })), PublishResult::Accepted);
        }
        Err(InvalidEvent::Topic) => (
            PublishResult::InvalidTopic,
            format!(
                "an event's topic must have 1 to {NAME_BYTES} bytes and not start with `{RESERVED_TOPICS}`"
            ),
        ),
        Err(InvalidEvent::TooLarge) => (
            PublishResult::TooLarge,
            format!(
                "an event's payload is limited to {EVENT_BYTES} bytes and its content type to {EVENT_TYPE_BYTES}"
            ),
        ),
    };
    effects.ignored.push((Ignored::Event, format!("{reason}: dropped {payload_bytes} bytes for `{topic}`")));
    (None, result)
}
