//! The I/O loop of an MQTT device's connection. It drives a [`Session`] with the client's bytes, the
//! router's frames and a timer.
//!
//! Most devices are idle, so a connection is one task without channels, and holds buffers only
//! while data is in transit.
//!
//! An MQTT client cannot connect to another node before it leaves this one. When it is sent away, its
//! session therefore outlives the socket. New calls wait in that session's queue, and follow the
//! device once it has reconnected.

use std::{
    future::poll_fn,
    io, mem,
    ops::ControlFlow,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::StreamExt;
use metrics::gauge;
use rollcall_proto::device::attach_response::Frame as NodeFrame;
use rollcall_registry::model::ids::DeviceKey;
use rollcall_router::{IncomingFrame, TransportEnd};
use tokio::{
    io::{AsyncWrite, AsyncWriteExt},
    task::JoinHandle,
    time::{Instant, Sleep, sleep, sleep_until, timeout},
};

use super::{
    Mqtt,
    device_calls::DeviceCalls,
    end::{DisconnectCause, End},
    log::Client,
    reply_memory::ReplyMemory,
    session::{Effects, Readiness, Session},
    socket::{Socket, max_write_bytes, poll_read, tcp},
    takeover,
    tcp_probe::TcpProbe,
};
use crate::{
    device_commands::{Gate, Stake},
    devices::{DeviceFrames, DeviceReader, FrameSource},
    limits::{MQTT_BATCH_BYTES, MQTT_CLOSE_TIMEOUT, MQTT_RECONNECT_WAIT, MQTT_REFUSAL_DELAY},
    telemetry::metric_names::MQTT_CONNECTIONS,
};

/// An authenticated connection.
pub(super) struct Device {
    mqtt: Arc<Mqtt>,
    key: DeviceKey,
    socket: Socket,
    session: Session,
    reader: DeviceReader,
    frames: DeviceFrames,
    gate: Gate,
    calls: DeviceCalls,
    /// Set while a command waits for a sign of life.
    probe: Option<Box<TcpProbe>>,
    /// Set while the device's receipts are being taken from other nodes.
    adoption: Option<JoinHandle<()>>,
    client: Client,
    effects: Effects,
    /// The number of bytes of `effects.output` that have been written.
    written: usize,
    /// The number of bytes of `effects.output` that respond to the client's packets.
    acknowledgement_bytes: usize,
    /// Whether the last write had to wait for the client.
    is_blocked: bool,
    /// Whether the router has been told to prefer other devices for group calls.
    is_unsubscribed: bool,
    /// Whether the router has been told that the device seems to be asleep.
    is_asleep: bool,
    /// Whether the router holds calls for the device's next session.
    is_expected_back: bool,
    timer: Option<Pin<Box<Sleep>>>,
    memory: ReplyMemory,
    /// Set once the device has attached.
    counted: Option<CountedConnection>,
}

/// Counts a connection in [`MQTT_CONNECTIONS`] until it is dropped.
struct CountedConnection(());

impl CountedConnection {
    fn new() -> Self {
        gauge!(MQTT_CONNECTIONS).increment(1.0);
        Self(())
    }
}

impl Drop for CountedConnection {
    fn drop(&mut self) {
        gauge!(MQTT_CONNECTIONS).decrement(1.0);
    }
}

impl Device {
    pub(super) fn new(
        mqtt: Arc<Mqtt>,
        key: DeviceKey,
        socket: Socket,
        mut session: Session,
        (reader, frames): (DeviceReader, DeviceFrames),
        (gate, calls): (Gate, DeviceCalls),
        client: Client,
    ) -> Self {
        let mut effects = Effects::default();
        session.begin(&mut effects);
        Self {
            mqtt,
            key,
            socket,
            session,
            reader,
            frames,
            gate,
            calls,
            probe: None,
            adoption: None,
            client,
            effects,
            written: 0,
            acknowledgement_bytes: 0,
            is_blocked: false,
            is_unsubscribed: false,
            is_asleep: false,
            is_expected_back: false,
            timer: None,
            memory: ReplyMemory::default(),
            counted: None,
        }
    }

    /// Serves the connection until it ends.
    pub(super) async fn run(mut self: Box<Self>) {
        let end = poll_fn(|cx| self.poll(cx)).await;
        // Boxed, so that the state for closing does not enlarge the task.
        Box::pin(self.finish(end)).await;
    }

    async fn finish(self: Box<Self>, end: End) {
        let Self {
            mqtt,
            key,
            mut socket,
            reader,
            mut frames,
            gate,
            calls,
            session,
            client,
            effects,
            written,
            counted,
            is_expected_back,
            ..
        } = *self;
        let watch = session.clone_watch(Instant::now());
        drop((gate, calls, session));
        if is_expected_back && matches!(end, End::Disconnected(DisconnectCause::SentAway, _)) {
            drop(counted);
            client.ended(&end);
            let returned = timeout(MQTT_RECONNECT_WAIT, session_ended(&mut frames));
            let _ = tokio::join!(close(socket, &effects.output[written..], &end), returned);
            return reader.close(TransportEnd::SentAway);
        }
        reader.close(match &end {
            End::Refused(_) => TransportEnd::Left,
            End::Disconnected(cause, _) => cause.transport_end(),
        });
        drop((frames, counted));
        client.ended(&end);
        let output = &effects.output[written..];
        // A client that has stopped reading in the middle of a packet cannot be probed.
        if matches!(end, End::Disconnected(DisconnectCause::TakenOver, _)) && written == 0 {
            let confirm = || mqtt.router.confirm_takeover(&key, &client.address());
            match socket {
                Socket::Left(connection) if connection.socket_address() == connection.peer().address => {
                    if takeover::closes(connection, output).await {
                        confirm();
                    }
                    return;
                }
                _ => {
                    if mqtt.clone_watches.has_client(&key, &mut socket, watch).await {
                        confirm();
                    }
                }
            }
        }
        close(socket, output, &end).await;
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<End> {
        // The loop is fair to other tasks, because socket operations use up the task's budget.
        loop {
            let now = Instant::now();
            let output_before = self.effects.output.len();
            let has_read = self.read(now, cx);
            self.apply_effects(FrameSource::Device, output_before);
            let output_before = self.effects.output.len();
            let has_frames = self.take_frames(now, cx);
            let has_responded = self.respond(now, cx);
            let has_adopted = self.adopt_receipts(now, cx);
            let has_ticked = self.tick(cx);
            self.apply_effects(FrameSource::Transport, output_before);
            if let Some(end) = self.effects.end.take() {
                return Poll::Ready(end);
            }
            let has_written = self.write(now, cx);
            if !(has_read || has_frames || has_responded || has_adopted || has_ticked || has_written) {
                self.admit_command(cx);
                return Poll::Pending;
            }
        }
    }

    /// Opens the gate for a waiting device command once the client is ready for it.
    fn admit_command(&mut self, cx: &mut Context<'_>) {
        let Some(stake) = self.gate.waiting_command(cx) else { return };
        let now = Instant::now();
        match self.session.readiness(now) {
            Readiness::Ready => {}
            Readiness::Later => return,
            Readiness::Unknown
                if stake == Stake::OnlyChance && self.probe.is_none() && self.session.may_have_left(now) =>
            {
                return;
            }
            Readiness::Unknown => {
                let Poll::Ready(probed) = self.poll_probe(cx) else { return };
                if let Err(error) = probed {
                    tracing::debug!(%error, "failed to probe an MQTT client; assuming that it is awake");
                }
                self.session.reached(now);
            }
        }
        if let Some(probe) = self.probe.take() {
            probe.stop(tcp(&self.socket));
        }
        self.gate.open(&self.key);
    }

    fn poll_probe(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let tcp = tcp(&self.socket);
        let probe = match &mut self.probe {
            Some(probe) => probe,
            none => none.insert(Box::new(TcpProbe::start(tcp)?)),
        };
        probe.poll(tcp, cx)
    }

    /// Passes the session's frames to the router, and logs the packets that it ignored. The output
    /// from `output_before` on has resulted from the same input as those frames.
    fn apply_effects(&mut self, source: FrameSource, output_before: usize) {
        if self.is_asleep != self.session.is_asleep() {
            self.is_asleep = !self.is_asleep;
            self.reader.set_asleep(self.is_asleep);
        }
        if !self.effects.frames.is_empty() || !self.effects.events.is_empty() {
            let frames = mem::take(&mut self.effects.frames).into_iter().map(IncomingFrame::from);
            let events = mem::take(&mut self.effects.events);
            let receipts = mem::take(&mut self.effects.receipts);
            let may_acknowledge = !events.is_empty() && self.effects.end.is_none();
            if self.reader.receive(events.into_iter().chain(frames), source).is_break() && may_acknowledge {
                // The router has closed the connection, so the client must keep its events.
                self.effects.output.truncate(output_before);
                self.session.forget_receipts(receipts);
            }
        }
        for (command, result) in mem::take(&mut self.effects.late_results) {
            self.mqtt.commands.finish_late(command, result);
        }
        for (to, request) in mem::take(&mut self.effects.requests) {
            self.calls.start(&self.mqtt, &self.key, to, request);
        }
        for (what, reason) in mem::take(&mut self.effects.ignored) {
            self.client.ignored(what, &reason);
        }
        if mem::take(&mut self.effects.has_new_filter) {
            self.reader.set_filter(self.session.call_filter().as_ref());
        }
        if mem::take(&mut self.effects.starts_moving) {
            self.is_expected_back = self.reader.hold_calls();
        }
        if self.is_unsubscribed != self.session.is_unsubscribed() {
            self.is_unsubscribed = !self.is_unsubscribed;
            self.reader.set_unsubscribed(self.is_unsubscribed);
        }
        if self.counted.is_none() && self.session.is_attached() {
            self.counted = Some(CountedConnection::new());
        }
    }

    /// Reads once. Returns whether that made progress, as do the following methods.
    ///
    /// Reading continues while a call is being written, because a blocking client may have to finish
    /// sending a reply before it reads again.
    fn read(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        if self.memory.poll_reserve(self.session.arriving_bytes(), &self.mqtt.reply_memory, cx).is_pending() {
            // The silence is not the client's.
            self.session.output_progressed(now);
            return false;
        }
        if !self.session.takes_bytes() || self.acknowledgement_bytes >= MQTT_BATCH_BYTES {
            return false;
        }
        let output_before = self.effects.output.len();
        let read =
            poll_read(&mut self.socket, cx, |bytes| self.session.receive(bytes, now, &mut self.effects));
        self.acknowledgement_bytes += self.effects.output.len() - output_before;
        if let Poll::Ready(Err(error)) = &read {
            let cause = match error.kind() {
                io::ErrorKind::InvalidData => DisconnectCause::Malformed,
                _ => DisconnectCause::Lost,
            };
            self.session.disconnect(cause, error.to_string(), &mut self.effects);
        }
        read.is_ready()
    }

    /// Takes a batch of frames. If the client is not keeping up, calls stay in the router, where they
    /// can still expire without having been executed, but its credential is still enforced.
    fn take_frames(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let Self { session, effects, .. } = self;
        if effects.end.is_some() {
            return false;
        }
        let polled = if self.is_blocked {
            self.frames
                .poll_access(cx)
                .map(|frame| Some(frame.map(|frame| session.frame(*frame, now, effects))))
        } else {
            self.frames.poll_frames(cx, |frame| {
                session.frame(frame.into_message(), now, effects);
                let is_done = effects.output.len() >= MQTT_BATCH_BYTES || effects.end.is_some();
                if is_done { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })
        };
        match polled {
            Poll::Pending => return false,
            Poll::Ready(Some(Ok(()))) => {}
            Poll::Ready(Some(Err(denied))) => {
                session.disconnect(DisconnectCause::NotAuthorized, denied.to_string(), effects)
            }
            Poll::Ready(None) => session.frames_ended(effects),
        }
        true
    }

    /// Sends the result of one of the device's own calls, unless the client is not keeping up.
    fn respond(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        let ended = (!self.is_blocked).then(|| self.calls.next_result(cx)).flatten();
        ended.map(|(to, result)| self.session.respond(&to, result, now, &mut self.effects)).is_some()
    }

    /// Takes the device's receipts from other nodes if the session needs them.
    fn adopt_receipts(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        if mem::take(&mut self.effects.needs_receipts) {
            let taken = (self.mqtt.take_receipts)(self.key.clone());
            let receipts = self.mqtt.receipts.of(&self.key);
            // A separate task, so that the receipts survive the end of this connection.
            self.adoption = Some(tokio::spawn(async move { receipts.adopt(taken.await, Instant::now()) }));
        }
        let is_done = self.adoption.take_if(|task| Pin::new(task).poll(cx).is_ready()).is_some();
        if is_done {
            self.session.receipts_arrived(now, &mut self.effects);
        }
        is_done
    }

    /// Runs the session's timers if they are due. Every packet postpones the session's deadline, so
    /// the timer is left to fire early rather than reset each time.
    fn tick(&mut self, cx: &mut Context<'_>) -> bool {
        let Some(deadline) = self.session.deadline() else { return false };
        let timer = self.timer.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        if deadline < timer.deadline() {
            timer.as_mut().reset(deadline);
        }
        if timer.as_mut().poll(cx).is_pending() {
            return false;
        }
        self.timer = None;
        let output_before = self.effects.output.len();
        self.session.tick(Instant::now(), &mut self.effects);
        self.acknowledgement_bytes += self.effects.output.len() - output_before;
        true
    }

    fn write(&mut self, now: Instant, cx: &mut Context<'_>) -> bool {
        if self.effects.output.is_empty() {
            return false;
        }
        // After an error, the output is discarded. Reading reports the loss of the connection, but
        // only after the client's last packets, which may include a reply or DISCONNECT.
        self.is_blocked = self.poll_write(now, cx).is_pending();
        if !self.is_blocked {
            self.effects.output = Vec::new();
            self.written = 0;
            self.acknowledgement_bytes = 0;
        }
        !self.is_blocked
    }

    fn poll_write(&mut self, now: Instant, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let max_bytes = max_write_bytes(&self.socket, self.session.max_packet_bytes());
        while self.written < self.effects.output.len() {
            let rest = &self.effects.output[self.written..];
            match ready!(Pin::new(&mut self.socket).poll_write(cx, &rest[..rest.len().min(max_bytes)])) {
                Ok(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Ok(bytes) => self.written += bytes,
                Err(error) => return Poll::Ready(Err(self.write_failed(error))),
            }
            if self.is_blocked {
                self.session.output_progressed(now);
            }
        }
        Pin::new(&mut self.socket).poll_flush(cx).map_err(|error| self.write_failed(error))
    }

    /// Ends the connection if the client has stopped reading, which only a write can detect.
    fn write_failed(&mut self, error: io::Error) -> io::Error {
        if error.kind() == io::ErrorKind::TimedOut {
            let message = "the client has stopped reading".to_owned();
            self.session.disconnect(DisconnectCause::Lost, message, &mut self.effects);
        }
        error
    }
}

/// Waits until the router has ended the session, normally because the device has a newer one.
async fn session_ended(frames: &mut DeviceFrames) {
    while let Some(Ok(frame)) = frames.next().await {
        if matches!(frame.into_message().frame, Some(NodeFrame::Superseded(_) | NodeFrame::Closed(_))) {
            return;
        }
    }
}

/// Writes the last bytes of a connection and closes it.
pub(super) async fn close(mut socket: Socket, output: &[u8], end: &End) {
    match end {
        End::Disconnected(DisconnectCause::Lost, _) => return,
        End::Refused(refusal) if !refusal.cause.is_temporary() => sleep(MQTT_REFUSAL_DELAY).await,
        End::Refused(_) | End::Disconnected(..) => {}
    }
    // Ignore errors: the client may already be gone.
    let _ = timeout(MQTT_CLOSE_TIMEOUT, async {
        socket.write_all(output).await?;
        socket.shutdown().await
    })
    .await;
}
