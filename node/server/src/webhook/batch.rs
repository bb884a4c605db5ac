//! The batching and retry policy of a webhook: when events are sent, retried, split or dropped.
//!
//! This is a sans-I/O state machine. The caller supplies events, request results, the time and
//! random numbers.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use rollcall_proto::peer::HandOverRequest;
use rollcall_session::Backoff;
use serde_json::json;
use tokio::time::Instant;

use super::sender::Rejection;
use crate::events::Loss;
use crate::limits::{
    MAX_WEBHOOK_BACKOFF, MIN_WEBHOOK_BACKOFF, WEBHOOK_ATTEMPTS, WEBHOOK_BATCH_BYTES, WEBHOOK_BATCH_EVENTS,
    WEBHOOK_BATCH_WAIT,
};

/// The backoff after failed requests.
const BACKOFF: Backoff =
    Backoff { min: MIN_WEBHOOK_BACKOFF, max: MAX_WEBHOOK_BACKOFF, jitter: Backoff::HALF_RANDOM };

/// The longest `Retry-After` that is honoured, so that one wrong header cannot silence a webhook
/// for days.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3_600);
/// How long the reduced batch size applies after an HTTP 413. It expires because the server's limit
/// may have been raised.
const SIZE_LIMIT_LASTS: Duration = Duration::from_secs(600);

/// The next events to post to a webhook.
///
/// Once a request has been built, its content stays fixed until the server accepts it, it is split,
/// or it is dropped. Meanwhile, further events wait in the bounded subscription.
#[derive(Debug, Default)]
pub(super) struct Batch {
    /// The events, encoded as JSON.
    events: VecDeque<Bytes>,
    bytes: usize,
    /// The events lost before or between those in `events`.
    lost: Loss,
    /// The `webhook-id` of the current request.
    pub(super) id: String,
    /// When the first event or loss was added.
    since: Option<Instant>,
    /// How many of the events are in the current request, if there is one.
    in_request: Option<usize>,
    /// How many times the current request has failed.
    attempts: u32,
    /// No more events will arrive, so the batch is sent without delay.
    is_last: bool,
    server: Server,
}

/// The state of the receiving server, derived from earlier requests.
#[derive(Debug, Default)]
struct Server {
    /// The number of consecutive failures.
    failures: u32,
    backoff_until: Option<Instant>,
    /// The earliest retry time according to `Retry-After`.
    retry_at: Option<Instant>,
    /// The reduced batch size in bytes, and when it expires. It is half the size of the batch that
    /// the server rejected as too large.
    size_limit: Option<(usize, Instant)>,
}

impl Batch {
    /// Adds an event, a loss, or both. May be called only while
    /// [`Self::takes_more`] is true.
    pub(super) fn add(&mut self, event: Option<Bytes>, lost: Loss, now: Instant) {
        self.since.get_or_insert(now);
        self.lost += lost;
        self.bytes += event.as_ref().map_or(0, Bytes::len);
        self.events.extend(event);
    }

    /// Returns the number of events in the batch.
    pub(super) fn count(&self) -> u64 {
        self.events.len() as u64
    }

    /// Continues with a request that another poster has begun. May be called only while nothing is due.
    pub(super) fn adopt(&mut self, request: HandOverRequest, now: Instant) {
        self.add(None, Loss { events: request.lost, has_gap: request.gap }, now);
        request.events.into_iter().for_each(|event| self.add(Some(event), Loss::default(), now));
        self.in_request = Some(self.events.len());
        self.id = request.id;
    }

    /// Removes the current request, so that another poster can send it.
    pub(super) fn give_away(&mut self, (namespace, group): (&str, &str), now: Instant) -> HandOverRequest {
        let request = HandOverRequest {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            id: self.id.clone(),
            events: self.events.iter().take(self.in_request.unwrap_or_default()).cloned().collect(),
            lost: self.lost.events,
            gap: self.lost.has_gap,
        };
        self.delivered(now);
        request
    }

    /// When the next request is due; `None` if there is nothing to send.
    pub(super) fn due(&self) -> Option<Instant> {
        let since = self.since?;
        let ready = if self.takes_more() && !self.is_last { since + WEBHOOK_BATCH_WAIT } else { since };
        Some(ready).max(self.server.backoff_until).max(self.server.retry_at)
    }

    /// Returns whether events can be added: the batch is not full and has no request in progress.
    pub(super) fn takes_more(&self) -> bool {
        self.in_request.is_none() && self.events.len() < WEBHOOK_BATCH_EVENTS && self.bytes < self.max_bytes()
    }

    fn max_bytes(&self) -> usize {
        self.server.size_limit.map_or(WEBHOOK_BATCH_BYTES, |(bytes, _)| bytes)
    }

    /// Chooses the events of the next request, unless one is being retried. Returns whether the
    /// request is new.
    pub(super) fn begin_request(&mut self) -> bool {
        if self.in_request.is_some() {
            return false;
        }
        let (max_bytes, mut bytes) = (self.max_bytes(), 0);
        let fitting = self.events.iter().take_while(|event| {
            bytes += event.len();
            bytes <= max_bytes
        });
        self.in_request = Some(fitting.count().max(1).min(self.events.len()));
        true
    }

    /// Removes the current request's events. Returns their number.
    fn end_request(&mut self) -> u64 {
        let count = self.in_request.take().unwrap_or_default();
        self.bytes -= self.events.drain(..count).map(|event| event.len()).sum::<usize>();
        self.attempts = 0;
        count as u64
    }

    /// Records that the server accepted the request.
    pub(super) fn delivered(&mut self, now: Instant) {
        self.end_request();
        self.lost = Loss::default();
        self.since.take_if(|_| self.events.is_empty());
        let size_limit = self.server.size_limit.filter(|(_, until)| now < *until);
        self.server = Server { size_limit, ..Server::default() };
    }

    /// Records a failed request. Returns the number of dropped events, or `None` if they will be
    /// retried.
    pub(super) fn failed(&mut self, rejection: &Rejection, now: Instant, random: f64) -> Option<u64> {
        self.server.retry_at = rejection.retry_after.map(|delay| now + delay.min(MAX_RETRY_AFTER));
        match self.in_request.filter(|_| rejection.is_too_large) {
            // A 413 shows that the server is healthy, so do not back off. Drop a single oversized
            // event, and split a larger batch.
            Some(1) => {}
            Some(count @ 2..) => {
                let bytes: usize = self.events.iter().take(count).map(Bytes::len).sum();
                self.server.size_limit = Some((bytes / 2, now + SIZE_LIMIT_LASTS));
                (self.in_request, self.attempts) = (None, 0);
                return None;
            }
            Some(0) | None => {
                self.server.backoff_until = Some(now + BACKOFF.pause(self.server.failures, random));
                self.server.failures = self.server.failures.saturating_add(1);
                self.attempts += 1;
                if self.attempts < WEBHOOK_ATTEMPTS {
                    return None;
                }
            }
        }
        // Drop the events. The next request reports them as lost.
        let given_up = self.end_request();
        self.lost += Loss::of(given_up);
        Some(given_up)
    }

    /// Resets the attempts and the backoff after the webhook's URL or secret has changed.
    pub(super) fn change_server(&mut self) {
        (self.server, self.attempts) = (Server::default(), 0);
    }

    /// Prepares for shutdown: stops waiting for more events and resets the backoff. `Retry-After`
    /// still applies.
    pub(super) fn prepare_for_shutdown(&mut self) {
        self.is_last = true;
        (self.server.failures, self.server.backoff_until) = (0, None);
    }

    /// Builds the JSON body of the current request: its source, the loss count and the events.
    pub(super) fn body(&self, node: &str, (namespace, group): (&str, &str)) -> Bytes {
        let head = json!({ "namespace": namespace, "group": group, "node": node, "lost": self.lost.events, "gap": self.lost.has_gap });
        let mut body = head.to_string().into_bytes();
        // Remove the closing brace, to append the events to the same object.
        body.pop();
        body.reserve(self.bytes + self.events.len() + 16);
        body.extend_from_slice(br#","events":["#);
        for (at, event) in self.events.iter().take(self.in_request.unwrap_or_default()).enumerate() {
            if at > 0 {
                body.push(b',');
            }
            body.extend_from_slice(event);
        }
        body.extend_from_slice(b"]}");
        body.into()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::Value;

    use super::*;

    const EVENT: Bytes = Bytes::from_static(b"{\"topic\":\"door}\"}");

    fn rejection(is_too_large: bool, retry_after_s: Option<u64>) -> Rejection {
        Rejection {
            problem: String::new(),
            is_too_large,
            retry_after: retry_after_s.map(Duration::from_secs),
        }
    }

    fn request(batch: &mut Batch) -> Value {
        batch.begin_request();
        serde_json::from_slice(&batch.body("n\"1", ("default", ""))).expect("JSON")
    }

    #[test]
    fn batch_is_due_after_delay_or_when_full() {
        let (mut batch, start) = (Batch::default(), Instant::now());
        assert_eq!(batch.due(), None);
        batch.add(Some(EVENT), Loss::of(0), start);
        for _ in 1..WEBHOOK_BATCH_EVENTS {
            assert_eq!(
                batch.due(),
                Some(start + WEBHOOK_BATCH_WAIT),
                "delay should start at the first event"
            );
            batch.add(Some(EVENT), Loss::of(0), start + WEBHOOK_BATCH_WAIT / 2);
        }
        assert_eq!(batch.due(), Some(start));
        batch.begin_request();
        batch.delivered(start);
        assert_eq!(batch.due(), None);
        batch.add(Some(vec![b'1'; WEBHOOK_BATCH_BYTES].into()), Loss::of(0), start);
        assert_eq!(batch.due(), Some(start));
    }

    #[test]
    fn failed_batch_is_retried_with_backoff_then_dropped() {
        let (mut batch, mut now) = (Batch::default(), Instant::now());
        batch.add(Some(EVENT), Loss::of(2), now);
        batch.add(Some(EVENT), Loss::of(0), now);
        let (mut pauses, mut given_up) = (Vec::new(), None);
        while given_up.is_none() {
            assert_eq!(batch.begin_request(), pauses.is_empty());
            given_up = batch.failed(&rejection(false, None), now, 1.0);
            let due = batch.due().expect("batch should have a request due");
            pauses.push(due - now);
            now = due;
        }
        assert_eq!((given_up, pauses.len() as u32), (Some(2), WEBHOOK_ATTEMPTS));
        assert!(pauses.is_sorted() && pauses[0] == MIN_WEBHOOK_BACKOFF, "{pauses:?}");
        batch.add(Some(EVENT), Loss::of(0), now);
        let body = request(&mut batch);
        assert_eq!((&body["lost"], body["events"].as_array().map(Vec::len)), (&json!(4), Some(1)));
        assert_eq!(
            batch.failed(&rejection(false, None), now, 1.0),
            None,
            "new batch should start with a fresh attempt count"
        );
        batch.delivered(now);
        batch.add(Some(EVENT), Loss::of(0), now);
        batch.begin_request();
        batch.failed(&rejection(false, None), now, 1.0);
        assert_eq!(
            batch.due(),
            Some(now + MIN_WEBHOOK_BACKOFF),
            "successful delivery should reset the backoff"
        );
    }

    #[test]
    fn losses_are_reported_without_events() {
        let (mut batch, now) = (Batch::default(), Instant::now());
        batch.add(None, Loss::of(7), now);
        assert_eq!(batch.due(), Some(now + WEBHOOK_BATCH_WAIT));
        let expected = json!({ "namespace": "default", "group": "", "node": "n\"1", "lost": 7, "gap": false, "events": [] });
        assert_eq!(request(&mut batch), expected);
    }

    #[test]
    fn adopted_request_keeps_its_id_and_body() {
        let (mut batch, mut other, now) = (Batch::default(), Batch::default(), Instant::now());
        batch.add(Some(EVENT), Loss { events: 3, has_gap: true }, now);
        let body = request(&mut batch);
        batch.id = "first".to_owned();
        other.adopt(batch.give_away(("default", ""), now), now);
        assert_eq!((batch.due(), other.due()), (None, Some(now)));
        assert!(!other.begin_request(), "the request should not get a new ID");
        assert_eq!((request(&mut other), other.id.as_str()), (body, "first"));
    }

    #[test]
    fn retry_after_survives_shutdown_but_not_url_change() {
        for (requested, granted) in
            [(0, MIN_WEBHOOK_BACKOFF), (90, Duration::from_secs(90)), (u64::MAX, MAX_RETRY_AFTER)]
        {
            let (mut batch, now) = (Batch::default(), Instant::now());
            batch.add(Some(EVENT), Loss::of(0), now);
            batch.begin_request();
            batch.failed(&rejection(false, Some(requested)), now, 1.0);
            assert_eq!(batch.due(), Some(now + granted));
            batch.prepare_for_shutdown();
            assert_eq!(batch.due(), Some(if requested == 0 { now } else { now + granted }));
            batch.change_server();
            assert_eq!((batch.due(), batch.begin_request()), (Some(now), false));
        }
    }

    proptest! {
        /// The server rejects bodies above `limit`, and occasionally fails or is replaced.
        #[test]
        fn events_arrive_once_in_order_or_count_as_lost(
            sizes in prop::collection::vec(1..400_usize, 0..40),
            limit in 200..2_000_usize,
            mut faults in prop::collection::vec(0..4_u8, 0..WEBHOOK_ATTEMPTS as usize),
        ) {
            let (mut batch, now) = (Batch::default(), Instant::now());
            let events: Vec<Value> = sizes.iter().enumerate().map(|(at, size)| json!([at, "x".repeat(*size)])).collect();
            let (mut waiting, mut received, mut lost) = (events.iter(), Vec::new(), 0);
            let bytes = |events: &[Value]| events.iter().map(|event| event.to_string().len()).sum::<usize>();
            loop {
                while batch.takes_more() && let Some(event) = waiting.next() {
                    batch.add(Some(event.to_string().into()), Loss::of(0), now);
                }
                if batch.due().is_none() {
                    break;
                }
                let body = request(&mut batch);
                let posted = body["events"].as_array().expect("`events` should be an array");
                match faults.pop() {
                    Some(0) => batch.change_server(),
                    Some(1) => prop_assert_eq!(batch.failed(&rejection(false, None), now, 0.5), None),
                    _ if bytes(posted) > limit => {
                        batch.failed(&rejection(true, None), now, 0.5);
                    }
                    _ => {
                        received.extend(posted.iter().cloned());
                        lost += body["lost"].as_u64().expect("`lost` should be a number");
                        batch.delivered(now);
                    }
                }
            }
            prop_assert_eq!(received.len() as u64 + lost, events.len() as u64);
            let fitting: Vec<_> = events.into_iter().filter(|event| event.to_string().len() <= limit).collect();
            prop_assert_eq!(received, fitting);
        }
    }
}
