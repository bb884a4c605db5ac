//! One *turn* of the worker, which is a single poll of its task. A turn polls the channels,
//! connections and timer, and feeds the results to the core.

use std::{
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use prost::Message;
use rollcall_proto::device::{AttachResponse, attach_response::Frame};

use super::{
    begin::ReadyCall,
    shell::{Command, Dialled, OpenConnection, Worker},
};
use crate::{
    core::{ConnectionId, Fault, IncomingCall, Input, StepContext},
    limits,
};

/// The driver's next action.
pub(super) enum Step {
    /// Poll this call's handler.
    Begin(ReadyCall),
    /// Wait to be woken.
    Wait,
    /// Yield to other tasks.
    Yield,
    /// Exit, because the agent has stopped.
    Stopped,
}

impl Worker {
    /// Starts a turn by processing everything except frames: written results, finished handlers,
    /// events, commands and dials.
    pub(super) fn begin_turn(&mut self, cx: &mut Context<'_>) {
        self.read_clock();
        self.frames_left = limits::FRAMES_A_TURN;
        for open in &self.connections {
            if let Some(at) = open.outbox.take_received_at() {
                self.core.bytes_received(open.id, at.saturating_duration_since(self.started));
            }
        }
        if std::mem::take(&mut self.is_new) {
            self.input(Input::Tick);
        }
        self.count_written(cx);
        while let Poll::Ready(report) = self.handlers.poll_report(cx) {
            self.input(report);
        }
        self.emit_waiting(cx);
        while let Poll::Ready(Some(())) = self.owner.relabelled.poll_recv(cx) {
            self.relabel();
        }
        while self.is_owned
            && let Poll::Ready(command) = self.owner.commands.poll_recv(cx)
        {
            // Before shutting down, send the events that were emitted earlier.
            self.emit_waiting(cx);
            self.is_owned = command.is_some();
            let grace = command.map_or(Some(Duration::ZERO), |Command::Stop(grace)| grace);
            self.input(Input::Stop(grace));
        }
        while let Poll::Ready(Some(Dialled(connection, opened))) = self.dialled.1.poll_recv(cx) {
            match opened {
                Ok(frames) => {
                    if let Some(open) = self.connections.iter_mut().find(|open| open.id == connection) {
                        open.frames = Some(frames);
                        self.input(Input::Connected(connection));
                    }
                }
                Err(fault) => self.lose(connection, fault),
            }
        }
    }

    /// Processes frames and timers until a handler is ready to start or the turn ends.
    pub(super) fn next_step(&mut self, cx: &mut Context<'_>) -> Step {
        loop {
            if self.has_stopped {
                return Step::Stopped;
            }
            if let Some(call) = self.ready.take() {
                return Step::Begin(call);
            }
            if let Some(connection) = self.unread.pop() {
                // Remove duplicates: `unread` has one entry for each frame that the outbox
                // rejected.
                self.unread.retain(|other| *other != connection);
                tracing::warn!(
                    bound = limits::OUTBOX_FRAMES,
                    "dropping the connection: the send queue is full because the node is not reading"
                );
                self.lose(connection, Fault::transient("the node stopped reading from the connection"));
            } else if self.frames_left == 0 {
                // The timer is polled only when no frames are pending. Check it here too, so that a
                // steady stream of frames cannot starve it.
                if self.core.wake_at().is_some_and(|wake| wake <= self.at.now) {
                    self.input(Input::Tick);
                }
                self.end_turn(cx);
                return Step::Yield;
            } else if self.poll_frame(cx).is_pending() && self.poll_alarm(cx).is_pending() {
                self.end_turn(cx);
                return Step::Wait;
            }
        }
    }

    /// Ends the turn if it has lasted `LOOK_INTERVAL` or longer. On a single-threaded runtime,
    /// results and heartbeats are delayed until the turn ends.
    pub(super) fn end_long_turn(&mut self) {
        if self.started.elapsed() >= self.at.now + limits::LOOK_INTERVAL {
            self.frames_left = 0;
        }
    }

    /// Spawns pending handlers and flushes the outboxes.
    fn end_turn(&mut self, cx: &Context<'_>) {
        self.handlers.flush(cx);
        self.request_event_acks(limits::EVENT_ACK_BYTES);
        self.connections.iter().for_each(|open| open.outbox.flush());
        // Rotate the connections so that none starves the others.
        if self.connections.len() > 1 {
            self.connections.rotate_left(1);
        }
    }

    fn read_clock(&mut self) {
        self.at = StepContext { now: self.started.elapsed(), random: rand::random() };
    }

    /// Reports written results to the core. A node may send the next call as soon as it receives a
    /// result, so this must run before new frames are handled.
    fn count_written(&mut self, cx: &mut Context<'_>) {
        loop {
            // Call `try_recv` first. `poll_recv` returns `Pending` once tokio's cooperative budget
            // is spent, which would cause the next call to be wrongly refused as busy.
            let next = match self.written.1.try_recv() {
                Ok(call) => Poll::Ready(Some(call)),
                Err(_) => self.written.1.poll_recv(cx),
            };
            let Poll::Ready(Some(call)) = next else { return };
            self.input(Input::Written(call));
        }
    }

    fn emit_waiting(&mut self, cx: &mut Context<'_>) {
        // Bound the loop by the queue's capacity, because other threads may keep emitting.
        for _ in 0..limits::KEPT_EVENT_BYTES / limits::EVENT_OVERHEAD_BYTES {
            let Poll::Ready(Some(event)) = self.owner.emitted.poll_recv(cx) else { return };
            self.emit(event);
        }
        cx.waker().wake_by_ref();
    }

    /// Handles one frame or reads more data, on the first connection that is ready.
    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        for at in 0..self.connections.len() {
            let OpenConnection { id, frames: Some(frames), .. } = &mut self.connections[at] else { continue };
            let id = *id;
            match frames.next_message() {
                Ok(Some(message)) => self.frame(id, message),
                Ok(None) => match frames.poll_more(cx) {
                    Poll::Ready(Ok(())) => self.count_written(cx),
                    Poll::Ready(Err(fault)) => self.lose(id, fault),
                    Poll::Pending => continue,
                },
                Err(fault) => self.lose(id, fault),
            }
            return Poll::Ready(());
        }
        Poll::Pending
    }

    fn frame(&mut self, connection: ConnectionId, message: Bytes) {
        self.frames_left = self.frames_left.saturating_sub(1);
        if let Ok((slot, call)) = IncomingCall::read(&message) {
            return self.input(Input::Call(connection, slot, call));
        }
        // Use fresh jitter for each frame, so that devices refused together do not retry together.
        self.at.random = rand::random();
        match AttachResponse::decode(message) {
            Ok(AttachResponse { slot, frame: Some(frame) }) => {
                if let Frame::Attached(it) = &frame {
                    self.access.attached(&it.cluster_id, it.epoch, &it.resume_token);
                }
                if !self.outbox(connection).is_some_and(|outbox| outbox.observe(&frame)) {
                    self.control_frame(connection, slot, Box::new(frame));
                }
            }
            // Ignore frame types from newer protocol versions.
            Ok(AttachResponse { frame: None, .. }) => {}
            Err(error) => self.lose(connection, Fault::transient(format!("the connection broke: {error}"))),
        }
    }

    /// Passes a frame to the core, and applies it to the kept events.
    fn control_frame(&mut self, connection: ConnectionId, slot: u32, frame: Box<Frame>) {
        match &*frame {
            Frame::Ack(_) => self.events.acknowledged(connection),
            Frame::Ping(_) => self.request_event_acks(0),
            Frame::Attached(attached) => {
                let next_event = attached.next_event;
                self.input(Input::Frame(connection, slot, frame));
                return self.resume_events(connection, slot, next_event);
            }
            _ => {}
        }
        self.input(Input::Frame(connection, slot, frame));
    }

    fn lose(&mut self, connection: ConnectionId, fault: Fault) {
        self.drop_connection(connection);
        self.input(Input::Lost(connection, fault));
    }

    /// Polls the timer, and sends `Input::Tick` when the core's wake-up time is reached.
    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(wake) = self.core.wake_at() {
            let at = self.started + wake;
            // Every frame postpones the wake-up time. An occasional early wake-up is cheaper than
            // resetting the timer each time.
            if at < self.alarm.deadline() || self.alarm.is_elapsed() {
                self.alarm.as_mut().reset(at);
            }
            ready!(self.alarm.as_mut().poll(cx));
            self.read_clock();
            if self.at.now >= wake {
                self.input(Input::Tick);
                return Poll::Ready(());
            }
        }
        Poll::Pending
    }
}
