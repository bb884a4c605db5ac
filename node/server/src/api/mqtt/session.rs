//! A sans-I/O state machine that acts as the agent of one MQTT device.
//!
//! Its inputs are the client's bytes, the router's frames and timer expiries, each with the current
//! time. Its outputs are collected in [`Effects`]. This module handles the life of the connection,
//! `calls` delivers calls, and `publishes` turns the client's messages into results and events.
//!
//! # Liveness
//! A server cannot ping an MQTT client. The session enforces the client's keep-alive interval
//! itself, which also lets it publish the will before the router ends the session. The router sends
//! a `Ping` only when it needs proof that the device is alive, such as after the node has regained
//! its lease, and sends the device no calls until then. Any packet is such proof. An idle client
//! might not send one for minutes, so it is disconnected instead, and reconnects.

mod backlog;
mod calls;
mod publishes;
mod readiness;
mod recent_results;
mod requests;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use mqtt_proto::{Pid, TopicFilter, v5::VarByteInt};
use rollcall_proto::{
    device::{
        self, Attach, AttachRefused, AttachRequest, AttachResponse, CloseCode, GoAway, Hello, Pong,
        attach_request::Frame, attach_response::Frame as NodeFrame,
    },
    duration,
};
use rollcall_registry::model::ids::DeviceCommandId;
use rollcall_router::{CallFilter, IncomingEvent, IncomingFrame, connection_instance};
use rollcall_session::limits::{EVENT_BYTES, RETIRE_GRACE};
use tokio::time::Instant;

pub(super) use self::readiness::Readiness;
use self::{
    backlog::Backlog,
    calls::{Calls, HEALTH_ACTION},
    publishes::EarlierReceipts,
    readiness::ResendWait,
    recent_results::RecentResults,
};
use super::{
    call_filter,
    decode::Decoder,
    encode::{Acceptance, Encoder},
    end::{DisconnectCause, End, Refusal, RefusalCause},
    packet::{Connect, Packet, ResponseAddress},
    registration::Registration,
    topics::Subscriptions,
};
use crate::{
    access::CredentialExpiry,
    calls::CallRequest,
    events::DeviceReceipts,
    limits::{
        MQTT_ATTACH_RETRIES, MQTT_CLONE_AGE, MQTT_CLONE_WATCH, MQTT_KEEP_ALIVE_SLACK, MQTT_PROBE_TIMEOUT,
        MQTT_SUBSCRIBE_WAIT,
    },
};

/// The slot of the device on its connection.
const SLOT: u32 = 1;

/// The parameters of a session that do not come from CONNECT.
#[derive(Debug, Clone, Copy)]
pub(super) struct Options {
    /// The keep-alive interval to enforce, or zero for none.
    pub(super) keep_alive: Duration,
    pub(super) max_payload_bytes: usize,
    /// A random, non-zero number. Each connection is a new agent instance, and resumes nothing.
    pub(super) instance: u64,
}

/// The outputs of a [`Session`].
#[derive(Debug, Default)]
pub(super) struct Effects {
    /// Events to pass to the router, before `frames`.
    pub(super) events: Vec<IncomingFrame>,
    /// The packet identifiers of the events with QoS 2, for [`Session::forget_receipts`].
    pub(super) receipts: Vec<u16>,
    /// Whether the receipts of other nodes must be fetched, followed by [`Session::receipts_arrived`].
    pub(super) needs_receipts: bool,
    /// Other frames to pass to the router.
    pub(super) frames: Vec<AttachRequest>,
    /// Results of device commands to store, in case no attempt is waiting for them any more.
    pub(super) late_results: Vec<(DeviceCommandId, device::Result)>,
    /// Calls to make as the device. Each result must be passed to [`Session::respond`].
    pub(super) requests: Vec<(Box<ResponseAddress>, CallRequest)>,
    /// Bytes to send to the client.
    pub(super) output: Vec<u8>,
    /// Packets that had no effect, with the reasons to log.
    pub(super) ignored: Vec<(Ignored, String)>,
    /// Whether [`Session::call_filter`] may have changed.
    pub(super) has_new_filter: bool,
    /// Whether the router must start to hold new calls for the device's next session.
    pub(super) starts_moving: bool,
    /// Set when the connection must be closed, after the other effects.
    pub(super) end: Option<End>,
}

/// The kinds of packet that can be ignored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ignored {
    Reply,
    Event,
    Subscription,
}

impl Ignored {
    /// Returns the value of the `what` metric label.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Reply => "reply",
            Self::Event => "event",
            Self::Subscription => "subscription",
        }
    }
}

impl Effects {
    fn send(&mut self, frame: Frame) {
        let slot = if matches!(frame, Frame::Hello(_) | Frame::Pong(_)) { 0 } else { SLOT };
        self.frames.push(AttachRequest { slot, frame: Some(frame) });
    }
}

enum Phase {
    /// CONNACK has not been sent. Packets that the client has sent ahead stay in the decoder.
    Attaching(Box<Attaching>),
    Attached,
    Ended,
}

struct Attaching {
    attach: Attach,
    acceptance: Acceptance,
    /// When to repeat an attach that the node's rate limit refused.
    retry_at: Option<Instant>,
}

/// A `GoAway` that is being carried out.
struct Departure {
    /// When the device stops receiving calls. It is disconnected once its calls have ended.
    at: Instant,
    has_begun: bool,
    cause: DisconnectCause,
    message: String,
}

impl Departure {
    /// Returns when the device is disconnected even if it is running calls. A move has no such limit,
    /// because the calls have deadlines.
    fn cut_off(&self) -> Option<Instant> {
        (self.cause != DisconnectCause::SentAway).then(|| self.at + RETIRE_GRACE)
    }
}

/// The state of one MQTT device's connection.
pub(super) struct Session {
    phase: Phase,
    decoder: Decoder,
    encoder: Encoder,
    options: Options,
    /// The time of CONNECT while attaching, and of CONNACK afterwards.
    since: Instant,
    /// The start of the keep-alive timeout.
    keep_alive_start: Instant,
    /// When the client last sent bytes.
    last_received: Instant,
    /// Whether a call has timed out during the client's current silence.
    is_asleep: bool,
    /// When the client was last found or assumed to be awake, although it sent no bytes.
    awake_at: Instant,
    resend_wait: Option<Box<ResendWait>>,
    backlog: Backlog,
    /// When the router asked for a sign of life, if none has arrived since.
    probed_at: Option<Instant>,
    departure: Option<Box<Departure>>,
    will: Option<Box<IncomingEvent>>,
    subscriptions: Subscriptions,
    /// Whether the device lists the health action explicitly.
    has_health_action: bool,
    /// The number of calls that were given an ID.
    numbered_calls: u64,
    /// `None` while there are no calls, to keep idle connections small.
    calls: Option<Box<Calls>>,
    /// The number of calls that the device is making.
    open_requests: u8,
    recent_results: RecentResults,
    /// The identifiers of QoS 2 messages that await their PUBREL.
    unreleased: BTreeSet<u16>,
    /// The events among them, including those of the device's earlier connections.
    receipts: Option<DeviceReceipts>,
    earlier_receipts: EarlierReceipts,
}

impl Session {
    /// Creates the session of an authenticated client. `decoder` has decoded `connect`.
    pub(super) fn new(
        connect: Connect,
        registration: Registration,
        decoder: Decoder,
        options: Options,
        now: Instant,
    ) -> Self {
        let Registration { namespace, profile, max_packet_bytes } = registration;
        let max_packet_bytes = max_packet_bytes.into_iter().chain(connect.max_packet_bytes).min();
        let has_health_action = profile.actions.iter().any(|action| action == HEALTH_ACTION);
        let attach = Attach {
            namespace,
            device_id: connect.client_id.to_string(),
            instance: connection_instance(options.instance),
            profile: Some(profile),
            ..Attach::default()
        };
        let acceptance = Acceptance {
            keep_alive: Some(options.keep_alive).filter(|interval| *interval != connect.keep_alive),
            denies_stored_session: connect.wants_stored_session,
        };
        Self {
            phase: Phase::Attaching(Box::new(Attaching { attach, acceptance, retry_at: None })),
            decoder,
            encoder: Encoder::new(connect.version, max_packet_bytes),
            options,
            since: now,
            keep_alive_start: now,
            last_received: now,
            is_asleep: false,
            resend_wait: None,
            awake_at: now,
            backlog: Backlog::new(now),
            probed_at: None,
            departure: None,
            will: connect.will.map(Box::new),
            subscriptions: Subscriptions::default(),
            has_health_action,
            numbered_calls: 0,
            calls: None,
            open_requests: 0,
            recent_results: RecentResults::default(),
            unreleased: BTreeSet::new(),
            receipts: None,
            earlier_receipts: EarlierReceipts::Unneeded,
        }
    }

    /// Sends the initial `Hello` and `Attach` frames.
    pub(super) fn begin(&mut self, effects: &mut Effects) {
        let hello = Hello { protocol_min: 1, protocol_max: 1, agent: "mqtt".to_owned(), ..Hello::default() };
        effects.send(Frame::Hello(hello));
        // The first call may directly follow `Attached`.
        effects.has_new_filter = true;
        self.attach(effects);
    }

    /// Returns whether the device is attached.
    pub(super) fn is_attached(&self) -> bool {
        matches!(self.phase, Phase::Attached)
    }

    /// Returns whether the client's bytes may be read.
    pub(super) fn takes_bytes(&self) -> bool {
        self.is_attached() && !self.backlog.is_full()
    }

    /// See [`Decoder::arriving_bytes`].
    pub(super) fn arriving_bytes(&self) -> usize {
        self.decoder.arriving_bytes()
    }

    /// Returns whether the client seems to be asleep, or blocked in a handler.
    pub(super) fn is_asleep(&self) -> bool {
        self.is_asleep
    }

    /// Returns how long to wait for another packet after a takeover, in case the client is a clone.
    pub(super) fn clone_watch(&self, now: Instant) -> Duration {
        if now - self.since > MQTT_CLONE_AGE {
            return Duration::ZERO;
        }
        self.keep_alive_deadline()
            .map_or(MQTT_CLONE_WATCH, |deadline| MQTT_CLONE_WATCH.min(deadline - self.keep_alive_start))
    }

    /// Returns the size of the largest packet that the client accepts.
    pub(super) fn max_packet_bytes(&self) -> usize {
        self.encoder.max_packet_bytes()
    }

    /// Returns whether the device is attached, but has no subscription on which to receive calls.
    pub(super) fn is_unsubscribed(&self) -> bool {
        self.is_attached() && self.subscriptions.is_empty()
    }

    /// Returns the filter that describes the calls that the device can receive, if it needs one.
    pub(super) fn call_filter(&self) -> Option<Arc<dyn CallFilter>> {
        call_filter::for_session(&self.subscriptions, self.encoder, self.subscribe_deadline())
    }

    /// Handles bytes from the client. Part of a packet also counts as a sign of life.
    pub(super) fn receive(&mut self, bytes: &[u8], now: Instant, effects: &mut Effects) {
        self.decoder.extend(bytes);
        self.keep_alive_start = now;
        self.last_received = now;
        self.is_asleep = false;
        let frames_before = effects.frames.len() + effects.events.len();
        while self.is_attached() {
            // Only a reply may be larger than an event.
            let expects_reply = self.calls.is_some() || self.recent_results.has_pending();
            let reply_bytes = if expects_reply { self.options.max_payload_bytes } else { 0 };
            match self.decoder.next(reply_bytes.max(EVENT_BYTES)) {
                Ok(Some(packet)) => self.packet(packet, now, effects),
                Ok(None) => break,
                Err(error) => self.disconnect((&error).into(), error.to_string(), effects),
            }
        }
        if self.probed_at.take().is_some() || effects.frames.len() + effects.events.len() == frames_before {
            effects.send(Frame::Pong(Pong { number: 0 }));
        }
        self.depart_if_due(now, effects);
    }

    /// Records that the client has read bytes for which the connection was waiting. A client that is
    /// downloading a large call may be unable to send anything.
    pub(super) fn output_progressed(&mut self, now: Instant) {
        self.keep_alive_start = now;
    }

    fn packet(&mut self, packet: Packet, now: Instant, effects: &mut Effects) {
        match packet {
            Packet::Publish(publish) => self.published(publish, now, effects),
            Packet::Release(id) => self.released(id, now, effects),
            Packet::Subscribe(id, filters, subscription_id) => {
                self.subscribe(id, &filters, subscription_id, effects);
                self.expect_resends(now);
            }
            Packet::Unsubscribe(id, filters) => {
                let existed = filters.iter().map(|filter| self.subscriptions.remove(filter));
                self.encoder.unsubscribed(id, existed, &mut effects.output);
                effects.has_new_filter = true;
            }
            Packet::Ping => self.encoder.pong(&mut effects.output),
            Packet::Disconnect | Packet::DisconnectWithWill => {
                self.will.take_if(|_| packet == Packet::Disconnect);
                self.disconnect(DisconnectCause::Left, "the client sent DISCONNECT".to_owned(), effects);
            }
        }
    }

    fn subscribe(
        &mut self,
        id: Pid,
        filters: &[TopicFilter],
        subscription_id: Option<VarByteInt>,
        effects: &mut Effects,
    ) {
        let version = self.encoder.version();
        let results: Vec<_> =
            filters.iter().map(|filter| self.subscriptions.add(version, filter, subscription_id)).collect();
        effects.has_new_filter = true;
        if let Some((filter, error)) =
            filters.iter().zip(&results).find_map(|(filter, result)| Some((filter, result.err()?)))
        {
            effects
                .ignored
                .push((Ignored::Subscription, format!("refused the subscription `{filter}`: {error}")));
        }
        self.encoder.subscribed(id, &results, &mut effects.output);
    }

    /// Handles a frame from the router.
    pub(super) fn frame(&mut self, response: AttachResponse, now: Instant, effects: &mut Effects) {
        let Some(frame) = response.frame.filter(|_| !matches!(self.phase, Phase::Ended)) else { return };
        match frame {
            NodeFrame::Call(call) => self.called(call, now, effects),
            NodeFrame::Chunk(chunk) => self.continued(chunk, now, effects),
            NodeFrame::Cancel(cancel) => self.cancelled(cancel.tag, now, effects),
            NodeFrame::Ping(_) => self.probed_at = self.probed_at.or(Some(now)),
            NodeFrame::Attached(_) => self.attached(now, effects),
            NodeFrame::AttachRefused(refused) => self.attach_refused(refused, now, effects),
            NodeFrame::Closed(closed) => self.disconnect(closed.code().into(), closed.message, effects),
            NodeFrame::Superseded(_) => {
                let message = "another connection with the same client ID took over".to_owned();
                self.disconnect(DisconnectCause::TakenOver, message, effects);
            }
            NodeFrame::GoAway(go_away) => self.sent_away(go_away, now, effects),
            // Results are never chunked, tokens cannot be renewed, and the profile never changes.
            NodeFrame::Welcome(_)
            | NodeFrame::Credit(_)
            | NodeFrame::Window(_)
            | NodeFrame::Ack(_)
            | NodeFrame::AckRequest(_)
            | NodeFrame::Resend(_)
            | NodeFrame::Reauth(_)
            | NodeFrame::Updated(_) => {}
        }
        self.depart_if_due(now, effects);
    }

    /// Handles the end of the router's frames.
    pub(super) fn frames_ended(&mut self, effects: &mut Effects) {
        match self.departure.take() {
            Some(departure) => self.disconnect(departure.cause, departure.message, effects),
            None => self.disconnect(
                DisconnectCause::Unavailable,
                "the node closed the connection".to_owned(),
                effects,
            ),
        }
    }

    /// Returns when [`Self::tick`] must be called next. The time may be in the past.
    pub(super) fn deadline(&self) -> Option<Instant> {
        match &self.phase {
            Phase::Attaching(attaching) => attaching.retry_at,
            Phase::Ended => None,
            Phase::Attached => {
                let departure = self.departure.as_ref().and_then(|departure| {
                    match departure.has_begun && self.has_awaited_calls() {
                        true => departure.cut_off(),
                        false => Some(departure.at),
                    }
                });
                [
                    self.keep_alive_deadline(),
                    self.probe_deadline(),
                    self.calls_deadline(),
                    self.resend_deadline(),
                    self.backlog.deadline(),
                    self.recent_results.deadline(),
                    departure,
                ]
                .into_iter()
                .flatten()
                .min()
            }
        }
    }

    /// Runs the timers.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Effects) {
        if let Phase::Attaching(attaching) = &mut self.phase {
            if attaching.retry_at.take_if(|at| *at <= now).is_some() {
                self.attach(effects);
            }
            return;
        }
        self.expire_calls(now, effects);
        self.release_backlog(now, effects);
        self.end_resend_wait(now);
        self.recent_results.expire(now);
        self.depart_if_due(now, effects);
        if let Some(deadline) = self.keep_alive_deadline().filter(|deadline| *deadline <= now) {
            if now - deadline > MQTT_KEEP_ALIVE_SLACK {
                // The process was paused, and may not have read the client's packets yet.
                self.keep_alive_start += now - deadline + MQTT_KEEP_ALIVE_SLACK;
                return;
            }
            let seconds = self.options.keep_alive.as_secs();
            let message = format!("the client exceeded its keep-alive interval of {seconds} s");
            self.disconnect(DisconnectCause::Silent, message, effects);
        } else if self.probe_deadline().is_some_and(|deadline| deadline <= now) {
            // The device is probably working, and its will could follow its next connection's events.
            self.will = None;
            let message = "the node must confirm that this idle device is still alive: reconnect";
            self.disconnect(DisconnectCause::Silent, message.to_owned(), effects);
        }
    }

    /// Ends the connection, unless it has already ended.
    pub(super) fn disconnect(&mut self, cause: DisconnectCause, message: String, effects: &mut Effects) {
        match self.phase {
            Phase::Ended => return,
            Phase::Attaching(_) if cause == DisconnectCause::NotAuthorized => {
                return self.refuse(RefusalCause::NotAuthorized.because(message), effects);
            }
            Phase::Attaching(_) => return self.refuse(RefusalCause::Unavailable.because(message), effects),
            Phase::Attached => self.phase = Phase::Ended,
        }
        self.refuse_undelivered(effects);
        self.abandon_backlog(effects);
        if let Some(will) = self.will.take().filter(|_| cause.publishes_will()) {
            effects.events.push(IncomingFrame::Event(SLOT, will));
        }
        self.encoder.disconnect(cause, &message, &mut effects.output);
        effects.end = Some(End::Disconnected(cause, message));
    }

    fn attach(&mut self, effects: &mut Effects) {
        if let Phase::Attaching(attaching) = &mut self.phase {
            attaching.attach.attach_number += 1;
            effects.send(Frame::Attach(attaching.attach.clone()));
        }
    }

    /// Handles `Attached`. The router repeats it if the session gets a new epoch.
    fn attached(&mut self, now: Instant, effects: &mut Effects) {
        let Phase::Attaching(attaching) = &self.phase else { return };
        self.encoder.accept(attaching.acceptance, &mut effects.output);
        self.phase = Phase::Attached;
        self.since = now;
        effects.has_new_filter = true;
        self.receive(&[], now, effects);
    }

    fn attach_refused(&mut self, refused: AttachRefused, now: Instant, effects: &mut Effects) {
        // A retry on this connection is cheaper than a reconnect, and sooner than most clients'.
        let delay = refused.retry_after.and_then(duration::from_proto);
        let retry_at = delay.map(|delay| now + delay).filter(|at| *at <= self.since + MQTT_ATTACH_RETRIES);
        match &mut self.phase {
            Phase::Attaching(attaching) if refused.code() == CloseCode::Overloaded && retry_at.is_some() => {
                attaching.retry_at = retry_at;
            }
            _ => self.refuse(refused.into(), effects),
        }
    }

    fn refuse(&mut self, refusal: Refusal, effects: &mut Effects) {
        self.phase = Phase::Ended;
        self.encoder.refuse(&refusal, &mut effects.output);
        effects.end = Some(End::Refused(refusal));
    }

    fn sent_away(&mut self, go_away: GoAway, now: Instant, effects: &mut Effects) {
        if go_away.code() != CloseCode::GoingAway {
            return self.disconnect(go_away.code().into(), go_away.message, effects);
        }
        let at = now + go_away.reconnect_after.and_then(duration::from_proto).unwrap_or_default();
        // Access control uses the same code, because an agent reconnects in both cases.
        let has_credential_ended = CredentialExpiry::has_sent(&go_away);
        let cause =
            if has_credential_ended { DisconnectCause::NotAuthorized } else { DisconnectCause::SentAway };
        if self.departure.as_ref().is_none_or(|departure| at < departure.at || has_credential_ended) {
            self.departure =
                Some(Box::new(Departure { at, has_begun: false, cause, message: go_away.message }));
        }
    }

    /// Returns whether the device may receive no more calls because its credential has ended. During a
    /// move, the router holds the calls instead.
    fn refuses_calls(&self) -> bool {
        self.departure.as_ref().is_some_and(|departure| departure.cause != DisconnectCause::SentAway)
    }

    /// Disconnects a departing device once no caller is waiting for it.
    fn depart_if_due(&mut self, now: Instant, effects: &mut Effects) {
        let Some(departure) = self.departure.as_mut().filter(|departure| departure.at <= now) else { return };
        let begins = !std::mem::replace(&mut departure.has_begun, true);
        effects.starts_moving |= begins && departure.cause == DisconnectCause::SentAway;
        let is_over = departure.cut_off().is_some_and(|at| at <= now) || !self.has_awaited_calls();
        if let Some(departure) = self.departure.take_if(|_| is_over) {
            self.disconnect(departure.cause, departure.message, effects);
        }
    }

    /// Returns when the client will have been silent for one and a half keep-alive intervals.
    fn keep_alive_deadline(&self) -> Option<Instant> {
        let interval = self.options.keep_alive;
        (!interval.is_zero())
            .then(|| self.keep_alive_start + interval + MQTT_KEEP_ALIVE_SLACK.max(interval / 2))
    }

    /// Returns when to give up waiting for a sign of life. A device that is running a call gets more
    /// time, because its reply would be lost.
    fn probe_deadline(&self) -> Option<Instant> {
        self.probed_at.filter(|_| !self.has_awaited_calls()).map(|at| at + MQTT_PROBE_TIMEOUT)
    }

    /// Returns the time until which calls wait for a matching subscription.
    fn subscribe_deadline(&self) -> Instant {
        self.since + MQTT_SUBSCRIBE_WAIT
    }
}
