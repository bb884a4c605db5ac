//! What happens, as inputs for the core: first everything beside frames, then the frames that have come, one after the other.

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

/// What the worker's task does next.
pub(super) enum Step {
    /// It begins this handler.
    Begin(ReadyCall),
    /// It waits until it is woken.
    Wait,
    /// It lets other tasks have their turn.
    Yield,
    /// It ends, as the agent has stopped.
    Stopped,
}

impl Worker {
    /// Takes up what has happened since the last turn, but for frames.
    pub(super) fn begin_turn(&mut self, cx: &mut Context<'_>) {
        self.read_clock();
        self.frames_left = limits::FRAMES_A_TURN;
        if std::mem::take(&mut self.is_new) {
            self.input(Input::Tick);
        }
        self.count_written(cx);
        while let Poll::Ready((call, outcome)) = self.handlers.poll_ended(cx) {
            self.input(Input::Finished(call, outcome));
        }
        self.emit_waiting(cx);
        while self.is_owned
            && let Poll::Ready(command) = self.owner.commands.poll_recv(cx)
        {
            // Events that were emitted before the stop go out before it.
            self.emit_waiting(cx);
            self.is_owned = command.is_some();
            let grace = command.map_or(Duration::ZERO, |Command::Stop(grace)| grace);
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

    /// Goes on until there is a handler to begin, or nothing to do.
    pub(super) fn next_step(&mut self, cx: &mut Context<'_>) -> Step {
        loop {
            if self.has_stopped {
                return Step::Stopped;
            }
            if let Some(call) = self.ready.take() {
                return Step::Begin(call);
            }
            if let Some(connection) = self.unread.pop() {
                // Each frame that found no room has named it.
                self.unread.retain(|other| *other != connection);
                tracing::warn!(
                    bound = limits::OUTBOX_FRAMES,
                    "the node does not read: dropping the connection"
                );
                self.lose(connection, Fault::transient("the node did not read what it was sent"));
            } else if self.frames_left == 0 {
                // What is due must not wait for the alarm, which has its turn only when no frame is left.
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

    /// Ends this turn if handlers have made it long: without another thread that takes over, answers and heartbeats wait for its end.
    pub(super) fn end_long_turn(&mut self) {
        if self.started.elapsed() >= self.at.now + limits::LOOK_INTERVAL {
            self.frames_left = 0;
        }
    }

    /// Sends what this turn has brought.
    fn end_turn(&mut self, cx: &Context<'_>) {
        self.handlers.flush(cx);
        self.connections.iter().for_each(|open| open.outbox.flush());
        // None is always read first.
        if self.connections.len() > 1 {
            self.connections.rotate_left(1);
        }
    }

    fn read_clock(&mut self) {
        self.at = StepContext { now: self.started.elapsed(), random: rand::random() };
    }

    /// A node may send the next call as soon as it has a result, so written results are counted before each call.
    fn count_written(&mut self, cx: &mut Context<'_>) {
        loop {
            // `poll_recv` alone ends early once tokio's budget for this turn is spent: then the next call would be refused in vain.
            let next = match self.written.1.try_recv() {
                Ok(call) => Poll::Ready(Some(call)),
                Err(_) => self.written.1.poll_recv(cx),
            };
            let Poll::Ready(Some(call)) = next else { return };
            self.input(Input::Written(call));
        }
    }

    fn emit_waiting(&mut self, cx: &mut Context<'_>) {
        // No more than may wait, as others go on emitting.
        for _ in 0..limits::EVENTS_WAITING_KIB {
            let Poll::Ready(Some(event)) = self.owner.emitted.poll_recv(cx) else { return };
            self.emit(event);
        }
        cx.waker().wake_by_ref();
    }

    /// Handles the next frame, or takes up the next piece, of any connection.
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
        // Devices that are refused together are not to come back together.
        self.at.random = rand::random();
        match AttachResponse::decode(message) {
            Ok(AttachResponse { slot, frame: Some(frame) }) => {
                if let Frame::Attached(it) = &frame {
                    self.access.attached(&it.cluster_id, it.epoch, &it.resume_token);
                }
                self.input(Input::Frame(connection, slot, Box::new(frame)));
            }
            // It is of a later version.
            Ok(AttachResponse { frame: None, .. }) => {}
            Err(error) => self.lose(connection, Fault::transient(format!("the connection broke: {error}"))),
        }
    }

    fn lose(&mut self, connection: ConnectionId, fault: Fault) {
        self.connections.retain(|open| open.id != connection);
        self.input(Input::Lost(connection, fault));
    }

    /// Does what is due, or waits for the time at which something will be.
    fn poll_alarm(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        while let Some(wake) = self.core.wake_at() {
            let at = self.started + wake;
            // With each frame the time moves. To be woken too early now and then costs less than to set the alarm anew.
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
