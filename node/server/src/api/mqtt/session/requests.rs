//! Turns the requests of an MQTT 5 client into calls, and their results into responses.
//!
//! A request is a PUBLISH to `request/GROUP/ACTION` with a response topic. The topic may end in the query
//! string of an HTTP call. Each request gets one response with QoS 0, unless the connection ends first.

use bytes::Bytes;
use rollcall_router::{Failure, Headers, Outcome, Reason, Reply};
use rollcall_session::limits::EVENT_BYTES;
use tokio::time::Instant;

use super::{Effects, Session};
use crate::{
    api::{
        call_query::{is_streamed, read_query},
        mqtt::packet::{Publish, ResponseAddress},
    },
    calls::{CallRequest, InvalidField},
    limits::MQTT_REQUESTS,
};

const PREFIX: &str = "request/";
const OUTCOME: &str = "rollcall-outcome";
const REASON: &str = "rollcall-reason";

pub(super) fn is_request(publish: &Publish) -> bool {
    publish.respond_to.is_some() && publish.topic.starts_with(PREFIX)
}

impl Session {
    /// Starts the call that `publish` requests, or responds with a failure.
    pub(super) fn requested(&mut self, mut publish: Publish, effects: &mut Effects) {
        let Some(to) = publish.respond_to.take() else { return };
        match self.admit_request(publish) {
            Ok(request) => {
                self.open_requests += 1;
                effects.requests.push((to, request));
            }
            Err(failure) => self.respond_with_failure(&to, &failure, effects),
        }
    }

    fn admit_request(&self, publish: Publish) -> Result<CallRequest, Failure> {
        let is_resent = publish.is_resent;
        let request = call_request(publish)?;
        if is_resent && !request.idempotent {
            let message = "the client has resent a request that is not idempotent, and may have run";
            return Err(Failure::new(Reason::DeviceLost, Outcome::Unknown, message));
        }
        // New calls would postpone the departure indefinitely.
        if self.departure.as_ref().is_some_and(|departure| departure.has_begun) {
            return Err(Failure::not_executed(Reason::ShuttingDown, "try again after reconnecting"));
        }
        if self.open_requests >= MQTT_REQUESTS {
            let message = format!("an MQTT device can make at most {MQTT_REQUESTS} calls concurrently");
            return Err(Failure::not_executed(Reason::RateLimited, message));
        }
        Ok(request)
    }

    /// Sends the result of a call that [`Effects::requests`] has started.
    pub(in crate::api::mqtt) fn respond(
        &mut self,
        to: &ResponseAddress,
        result: Result<Reply, Failure>,
        now: Instant,
        effects: &mut Effects,
    ) {
        self.open_requests -= 1;
        if !self.is_attached() {
            return;
        }
        let failure = result.map_or_else(Some, |Reply { headers, payload, .. }| {
            let own = [(OUTCOME, Outcome::Executed.as_str())];
            let message = "the reply exceeds the device's maximum packet size";
            (!self.encoder.response(to, &own, &headers, payload, &mut effects.output))
                .then(|| Failure::new(Reason::PayloadTooLarge, Outcome::Executed, message))
        });
        if let Some(failure) = failure {
            self.respond_with_failure(to, &failure, effects);
        }
        self.depart_if_due(now, effects);
    }

    /// Sends the failure's message as the payload, unless the packet is then too large.
    fn respond_with_failure(&self, to: &ResponseAddress, failure: &Failure, effects: &mut Effects) {
        let own = [(OUTCOME, failure.outcome.as_str()), (REASON, failure.reason.as_str())];
        let mut send =
            |payload| self.encoder.response(to, &own, &Headers::default(), payload, &mut effects.output);
        if !send(failure.message.clone().into_owned().into()) {
            send(Bytes::new());
        }
    }
}

fn call_request(publish: Publish) -> Result<CallRequest, InvalidField> {
    let target = publish.topic.strip_prefix(PREFIX).unwrap_or_default();
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let (group, action) =
        path.split_once('/').ok_or_else(|| InvalidField::new("topic", "must be `request/GROUP/ACTION`"))?;
    if is_streamed(Some(query)) {
        return Err(InvalidField::new("stream", "is not available in MQTT"));
    }
    // The decoder keeps a larger payload only while it expects a reply.
    let payload = publish.payload.filter(|payload| payload.len() <= EVENT_BYTES).ok_or_else(|| {
        InvalidField::new(
            "payload",
            format!("{} bytes, at most {EVENT_BYTES} are allowed", publish.payload_bytes),
        )
    })?;
    let mut request = CallRequest {
        group: group.into(),
        action: action.into(),
        payload: payload.into(),
        headers: Headers::new(publish.content_type, publish.user_properties),
        ..CallRequest::default()
    };
    read_query(query, &mut request)?;
    Ok(request)
}
