//! Dispatches the frames received from the agent.

use std::{sync::Arc, time::Duration};

use rollcall_proto::{
    device::{self, AttachRequest, CloseCode, Welcome, attach_request, attach_response::Frame},
    duration::from_proto,
    text::head,
};
use rollcall_session::{Flow, ReceiveCredit};
use tokio::time::Instant;

use super::{PROTOCOL, Phase, Slot, State, frame, refusal};
use crate::{
    limits,
    metrics::attach_refused,
    sessions::{
        attach_request::{check_attach, check_profile},
        connection::{
            effects::Effects,
            host::Request,
            incoming::{DeviceResult, IncomingFrame},
            result_window::ResultWindow,
            slot::{FrameContext, FrameStatus, OpenSlot},
        },
        device::calls::Tag,
        failures::EndCause,
    },
};

impl State {
    /// Processes a batch of frames in order. `welcome` is the response to send if the first frame
    /// is `Hello`.
    pub(crate) fn receive(
        &mut self,
        frames: &mut Vec<IncomingFrame>,
        mut welcome: Option<Welcome>,
        now: Instant,
        effects: &mut Effects,
    ) {
        let mut last_slot = None;
        let silence = self.silence(now);
        if !frames.is_empty() {
            self.liveness.framed(self.socket.reads());
        }
        for frame in frames.drain(..) {
            self.frame_received(now);
            let slot = frame.slot();
            // Publish the load once per run of consecutive frames for the same slot.
            if last_slot != Some(slot) {
                self.publish(last_slot.replace(slot));
            }
            match frame {
                IncomingFrame::Result(result) => self.result(result, now, effects),
                IncomingFrame::Event(slot, event) => self.event(slot, *event, now, effects),
                IncomingFrame::Other(request) => {
                    self.check_slow_return(&request, silence, now);
                    self.check_slow_transfer(&request, silence, now);
                    self.request(*request, welcome.take(), now, effects)
                }
            }
        }
        self.publish(last_slot);
    }

    /// Allows for congestion if a returning device took long to respond to `Welcome`. The new connection
    /// shares its link with replays, or with the connection that it replaces.
    fn check_slow_return(&mut self, request: &AttachRequest, silence: Duration, now: Instant) {
        let is_return =
            matches!(&request.frame, Some(attach_request::Frame::Attach(attach)) if attach.newest_epoch != 0);
        if is_return && self.openings == 0 && silence > limits::USUAL_ROUND_TRIP {
            self.liveness.allow_for_congestion(now);
        }
    }

    /// Allows for congestion if a large payload, in either direction, has made no progress for a while.
    fn check_slow_transfer(&mut self, request: &AttachRequest, silence: Duration, now: Instant) {
        let stall = match (&request.frame, &self.pacer) {
            (Some(attach_request::Frame::Chunk(_)), _) => silence,
            (Some(attach_request::Frame::Ack(_)), Some(pacer)) => silence.min(pacer.waiting_time(now)),
            _ => return,
        };
        if stall >= limits::SLOW_FRAME {
            self.liveness.allow_for_congestion(now);
        }
    }

    /// Publishes the call count of the session in `slot`, if there is one.
    fn publish(&self, slot: Option<u32>) {
        if let Some(Slot::Open(open)) = slot.and_then(|slot| self.slots.get(&slot)) {
            open.publish();
        }
    }

    fn result(&mut self, result: DeviceResult, now: Instant, effects: &mut Effects) {
        match self.phase {
            Phase::AwaitingHello => self.close_without_hello(now, effects),
            Phase::Talking => {
                let (part, missing) = ((result.slot, result.tag), result.missing());
                self.liveness.result_received(part, now);
                self.with_session(result.slot, now, effects, |slot, inbox| slot.result(result, inbox));
                if self.outbox.flow() == Flow::OnCredit {
                    self.receiving.grant_for_discard(part, missing);
                }
            }
            Phase::Ending => {}
        }
    }

    fn request(
        &mut self,
        request: AttachRequest,
        welcome: Option<Welcome>,
        now: Instant,
        effects: &mut Effects,
    ) {
        use attach_request::Frame as In;
        let slot = request.slot;
        let Some(frame) = request.frame else {
            return self.close_for_protocol_error(now, "unknown frame type", effects);
        };
        match (self.phase, frame) {
            (Phase::Ending, _) => {}
            (Phase::AwaitingHello, In::Hello(hello)) => {
                self.hello(&hello, welcome.unwrap_or_default(), now, effects)
            }
            (Phase::AwaitingHello, _) => self.close_without_hello(now, effects),
            (Phase::Talking, In::Hello(_)) => {
                self.close_for_protocol_error(now, "received a second Hello frame", effects)
            }
            (Phase::Talking, In::Attach(attach)) => self.attach(slot, attach, now, effects),
            (Phase::Talking, In::Update(update)) => self.update(slot, update, effects),
            (Phase::Talking, In::Detach(_)) => {
                if let Some(Slot::Open(open)) = self.slots.get(&slot) {
                    open.live.status.leave();
                }
                self.close_slot(slot, EndCause::Lost, CloseCode::Unspecified, effects)
            }
            (Phase::Talking, In::Stopping(_)) => self.stopping(slot, now, effects),
            (Phase::Talking, In::AckRequest(_)) => {
                let clock_millis = now.saturating_duration_since(self.context.started_at).as_millis() as u64;
                self.outbox.push_control(super::frame(0, Frame::Ack(device::Ack { clock_millis })))
            }
            (Phase::Talking, In::Ack(ack)) => {
                if let Some(pacer) = &mut self.pacer {
                    pacer.ack_received(Duration::from_millis(ack.clock_millis), now);
                }
            }
            (Phase::Talking, In::Result(result)) => {
                self.result(DeviceResult::new(slot, *result), now, effects)
            }
            (Phase::Talking, In::Chunk(chunk)) => {
                if let Some(pacer) = &mut self.pacer {
                    pacer.result_chunk_received();
                }
                self.with_session(slot, now, effects, |slot, inbox| slot.chunk(chunk, inbox))
            }
            (Phase::Talking, In::Cancelled(cancelled)) => {
                self.with_session(slot, now, effects, |slot, inbox| slot.cancelled(cancelled, inbox));
            }
            (Phase::Talking, In::Refused(refused)) => {
                self.with_session(slot, now, effects, |slot, inbox| slot.refused(refused, inbox));
            }
            (Phase::Talking, In::Missing(missing)) => {
                self.with_session(slot, now, effects, |slot, inbox| slot.missing(&missing, inbox.effects));
            }
            (Phase::Talking, In::Started(started)) => {
                self.with_session(slot, now, effects, |slot, inbox| slot.started(&started, inbox));
            }
            (Phase::Talking, In::Streams(streams)) => {
                self.with_session(slot, now, effects, |slot, inbox| {
                    slot.device.set_tunnel_capacity(streams.tunnel_capacity);
                    slot.streams(streams, inbox)
                });
            }
            (Phase::Talking, In::Pong(pong)) => {
                self.pong_received(pong.number, now);
                self.open_devices().for_each(|open| open.live.status.trust());
            }
            (Phase::Talking, In::Credit(credit)) => {
                self.outbox.add_credit((slot, Tag(credit.tag)), credit.bytes)
            }
            (Phase::Talking, In::Event(event)) => self.event(slot, event.into(), now, effects),
            (Phase::Talking, In::Credentials(_)) => {}
        }
    }

    fn close_without_hello(&mut self, now: Instant, effects: &mut Effects) {
        attach_refused(CloseCode::ProtocolError);
        self.close_for_protocol_error(now, "the first frame must be Hello", effects)
    }

    fn hello(&mut self, hello: &device::Hello, welcome: Welcome, now: Instant, effects: &mut Effects) {
        if hello.protocol_min > PROTOCOL || hello.protocol_max < PROTOCOL {
            let message = format!(
                "protocol version mismatch: this node supports {PROTOCOL}, the agent supports {} to {}",
                hello.protocol_min, hello.protocol_max
            );
            attach_refused(CloseCode::Version);
            return self.close_with(CloseCode::Version, message, now, effects);
        }
        self.phase = Phase::Talking;
        *self.agent = head(&hello.agent, limits::NAME_BYTES).into();
        self.has_streams = hello.streams;
        self.resends = hello.resends;
        self.acks = hello.acks;
        if hello.credit {
            self.receiving = ReceiveCredit::new(limits::RECEIVE_CREDIT_BYTES);
            self.outbox.set_flow(Flow::OnCredit);
            self.outbox.set_window(hello.window_bytes);
            self.window = (hello.window_bytes > 0).then(ResultWindow::default);
        }
        let config = &self.context.config;
        if let Some(requested) = hello.heartbeat_interval.and_then(from_proto).filter(|time| !time.is_zero())
        {
            let longest = config.max_heartbeat.max(self.heartbeat);
            self.heartbeat = requested.max(config.heartbeat_interval).min(longest);
        }
        let heartbeat = self.heartbeat;
        let welcome = Welcome {
            credit: hello.credit,
            streams: hello.streams,
            acks: true,
            heartbeat_interval: heartbeat.try_into().ok(),
            resume_window: config.resume_window_at(heartbeat).try_into().ok(),
            ..welcome
        };
        self.outbox.push_control(frame(0, Frame::Welcome(welcome)));
    }

    fn attach(&mut self, slot: u32, attach: device::Attach, now: Instant, effects: &mut Effects) {
        if self.slots.contains_key(&slot) {
            return self.close_for_protocol_error(now, "received Attach for a slot that is in use", effects);
        }
        self.forget_closed_slot(slot, effects);
        let limit = self.context.config.devices_per_connection;
        if self.slots.len() >= limit as usize {
            let message = format!("too many devices on one connection (limit {limit})");
            attach_refused(CloseCode::Overloaded);
            return self.refuse(slot, refusal(CloseCode::Overloaded, message));
        }
        match check_attach(attach, &self.agent) {
            Err(message) => {
                attach_refused(CloseCode::Invalid);
                self.refuse(slot, refusal(CloseCode::Invalid, message))
            }
            Ok(attach) => {
                self.openings = self.openings.wrapping_add(1);
                let opening = u64::from(self.openings);
                self.slots.insert(slot, Slot::Opening(opening));
                effects.requests.push(Request::Open { slot, opening, attach });
            }
        }
    }

    pub(super) fn refuse(&mut self, slot: u32, refused: device::AttachRefused) {
        self.outbox.push_control(frame(slot, Frame::AttachRefused(refused)));
    }

    fn update(&mut self, slot: u32, update: device::Update, effects: &mut Effects) {
        let Some(Slot::Open(open)) = self.slots.get(&slot) else { return };
        match check_profile(update.profile.unwrap_or_default(), &self.agent) {
            Ok(profile) => effects.requests.push(Request::Update {
                live: Arc::clone(&open.live),
                update_number: update.update_number,
                profile: Arc::new(profile),
            }),
            Err(message) => {
                self.close_slot_with_message(slot, EndCause::Closed, CloseCode::Invalid, message, effects)
            }
        }
    }

    /// Runs the handler `frame` on the session in `slot`. The caller is responsible for publishing
    /// the session's load.
    pub(super) fn with_session(
        &mut self,
        slot: u32,
        now: Instant,
        effects: &mut Effects,
        frame: impl FnOnce(&mut OpenSlot, FrameContext<'_>) -> FrameStatus,
    ) {
        // If the slot is not open, count the frame as late. The agent sent it before it was
        // notified that the slot was closed.
        let Some(Slot::Open(open)) = self.slots.get_mut(&slot) else {
            return self.context.metrics.late.increment(1);
        };
        let inbox = FrameContext {
            now,
            max_payload_bytes: self.context.config.max_payload_bytes as u64,
            memory: &self.context.config.memory,
            receiving: &mut self.receiving,
            window: self.window.as_mut(),
            round_trip: self.round_trip,
            outbox: &mut self.outbox,
            effects,
        };
        let status = frame(open, inbox);
        let is_retiring = open.retiring_until.is_some();
        match status {
            FrameStatus::Expected => {}
            FrameStatus::Late => self.context.metrics.late.increment(1),
            FrameStatus::Invalid(message) => return self.close_for_protocol_error(now, message, effects),
        }
        if is_retiring {
            self.free_if_retired(slot, now, effects);
        }
    }
}
