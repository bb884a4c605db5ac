//! The incoming half of a device connection. It checks each frame against the device's credential,
//! and passes permitted frames to the router.

use std::{
    fmt::Display,
    future::poll_fn,
    net::SocketAddr,
    ops::ControlFlow,
    pin::{Pin, pin},
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{FutureExt, Stream, StreamExt, channel::mpsc};
use rollcall_proto::device::AttachResponse;
use rollcall_router::{CallFilter, DeviceConnection, IncomingFrame, TransportEnd};
use rollcall_transport::WakeGate;
use tokio::time::{Sleep, sleep};
use tokio_util::sync::CancellationToken;

use crate::{
    access::{CredentialExpiry, DeviceAccess, FrameDecision, SessionCredential},
    limits::{DEVICE_FRAMES, DEVICE_REFUSALS_QUEUED},
};

/// The reading half of a device's connection.
pub struct DeviceReader {
    connection: DeviceConnection,
    /// Boxed to keep idle devices small, because the reading task stores this struct twice.
    access: Option<Box<AccessCheck>>,
    /// Cancelled when the writing half is dropped.
    gone: CancellationToken,
}

/// What caused the frames of a transport that acts as its device's agent.
#[derive(Debug, Clone, Copy)]
pub enum FrameSource {
    /// Bytes from the device, which prove that it is alive.
    Device,
    /// A timer, or a frame from the router.
    Transport,
}

/// How a device's stream ended.
enum End {
    /// The device closed the stream, or was disconnected by access control.
    Finished,
    /// The connection was lost.
    Broken,
    /// The node has closed the connection, or the writing half is gone.
    Closed,
}

/// Applies access control to the frames of one connection.
pub(super) struct AccessCheck {
    access: DeviceAccess,
    /// Not Tokio's channel, which would take 600 bytes more of each idle connection.
    answers: mpsc::Sender<Box<AttachResponse>>,
    /// Fires when the device should be asked for a new token.
    reauth: Option<Pin<Box<Sleep>>>,
}

impl AccessCheck {
    /// Creates the check for a connection from `from` that may carry `devices` devices. The
    /// returned receiver yields the frames that access control sends to the device.
    pub(super) fn new(
        credential: SessionCredential,
        from: Option<SocketAddr>,
        devices: u32,
    ) -> (Box<Self>, mpsc::Receiver<Box<AttachResponse>>) {
        let access = DeviceAccess::new(credential, from, devices);
        let (answers, receiver) = mpsc::channel(DEVICE_REFUSALS_QUEUED);
        let reauth = access.reauth_in().map(|wait| Box::pin(sleep(wait)));
        (Box::new(Self { access, answers, reauth }), receiver)
    }

    pub(super) fn expiry(&self) -> CredentialExpiry {
        self.access.expiry()
    }

    /// Appends `frame` to `frames` if it is permitted. Otherwise, a refusal may be queued for the
    /// device, which is disconnected if that queue is full.
    fn filter(&mut self, frame: IncomingFrame, frames: &mut Vec<IncomingFrame>) -> ControlFlow<End> {
        let decision = match &frame {
            IncomingFrame::Result(_) | IncomingFrame::Event(..) => FrameDecision::Pass,
            IncomingFrame::Other(request) => self.access.check(request),
        };
        match decision {
            FrameDecision::Pass => frames.push(frame),
            FrameDecision::Consumed => {}
            FrameDecision::Refuse(answer) => {
                if self.answers.try_send(answer).is_err() {
                    return ControlFlow::Break(End::Finished);
                }
            }
            FrameDecision::Disconnect => return ControlFlow::Break(End::Finished),
        }
        ControlFlow::Continue(())
    }

    /// Asks the device for a new token if the current one expires soon.
    fn request_token_when_due(&mut self, cx: &mut Context<'_>) {
        while self.reauth.as_mut().is_some_and(|timer| timer.as_mut().poll(cx).is_ready()) {
            if let Some(reauth) = self.access.reauth() {
                // If the queue is full, the request is repeated later.
                let _ = self.answers.try_send(Box::new(reauth));
            }
            self.reauth = self.access.reauth_in().map(|wait| Box::pin(sleep(wait)));
        }
    }
}

impl DeviceReader {
    pub(super) fn new(
        connection: DeviceConnection,
        access: Option<Box<AccessCheck>>,
        gone: CancellationToken,
    ) -> Self {
        Self { connection, access, gone }
    }

    /// Passes on `frames` without waiting. This is the alternative to [`Self::read`] for a transport
    /// that acts as its device's agent, and so needs no second task. It requests no new tokens.
    ///
    /// If the router has closed the connection, it ignores the frames, and [`DeviceFrames`] reports
    /// the reason. Returns `Break` in that case.
    ///
    /// [`DeviceFrames`]: super::DeviceFrames
    pub fn receive(
        &mut self,
        frames: impl Iterator<Item = IncomingFrame>,
        source: FrameSource,
    ) -> ControlFlow<()> {
        let mut permitted = Vec::with_capacity(frames.size_hint().0);
        for frame in frames {
            match &mut self.access {
                None => permitted.push(frame),
                Some(access) => {
                    if access.filter(frame, &mut permitted).is_break() {
                        self.connection.closed_by_agent();
                        return ControlFlow::Break(());
                    }
                }
            }
        }
        match source {
            FrameSource::Device => pass_on(&mut self.connection, &mut permitted),
            FrameSource::Transport => self.connection.generated(&mut permitted),
        }
    }

    /// See [`DeviceConnection::set_asleep`].
    pub fn set_asleep(&mut self, asleep: bool) {
        self.connection.set_asleep(asleep);
    }

    /// See [`DeviceConnection::set_filter`].
    pub fn set_filter(&mut self, filter: Option<&Arc<dyn CallFilter>>) {
        self.connection.set_filter(filter);
    }

    /// See [`DeviceConnection::set_unsubscribed`].
    pub fn set_unsubscribed(&mut self, unsubscribed: bool) {
        self.connection.set_unsubscribed(unsubscribed);
    }

    /// See [`DeviceConnection::hold_calls`].
    pub fn hold_calls(&mut self) -> bool {
        self.connection.hold_calls()
    }

    /// Ends the connection's sessions immediately, and records `end` as the reason.
    pub fn close(mut self, end: TransportEnd) {
        self.connection.closed_by_transport(end);
    }

    /// Reads frames until the device or the transport ends the stream. An error item means that the
    /// connection was lost.
    ///
    /// The stream is drained continuously, because HTTP/2 closes a connection on which small frames
    /// pile up. If the router closes the connection, reading stops, and the future resolves once
    /// the final frames have been written.
    pub async fn read<S, E>(mut self, mut requests: S)
    where
        S: Stream<Item = Result<IncomingFrame, E>> + Unpin,
        E: Display,
    {
        let (mut over, mut gate) = (pin!(self.connection.over()), WakeGate::default());
        let Self { connection, access, gone } = &mut self;
        let mut gone = pin!(gone.cancelled());
        let end = poll_fn(|cx| {
            let is_closed = gate.poll(cx, |cx| {
                access.iter_mut().for_each(|access| access.request_token_when_due(cx));
                if over.as_mut().poll(cx).is_ready() { Poll::Ready(()) } else { gone.as_mut().poll(cx) }
            });
            if is_closed.is_ready() {
                return Poll::Ready(End::Closed);
            }
            loop {
                // The buffer is not kept, because most devices are idle.
                let mut frames = Vec::new();
                let batch = poll_batch(&mut requests, access.as_deref_mut(), &mut frames, cx);
                if !frames.is_empty() && pass_on(connection, &mut frames).is_break() {
                    return Poll::Ready(End::Closed);
                }
                if let ControlFlow::Break(end) = ready!(batch) {
                    return Poll::Ready(end);
                }
            }
        });
        match end.await {
            End::Finished => connection.closed_by_agent(),
            End::Broken => {}
            End::Closed => gone.await,
        }
    }
}

fn pass_on(connection: &mut DeviceConnection, frames: &mut Vec<IncomingFrame>) -> ControlFlow<()> {
    // The frames are processed on the first poll.
    connection.received(frames).now_or_never().unwrap_or(ControlFlow::Break(()))
}

/// Appends the permitted frames that have arrived to `frames`. Returns `Continue` once the batch is full.
fn poll_batch<E: Display>(
    requests: &mut (impl Stream<Item = Result<IncomingFrame, E>> + Unpin),
    mut access: Option<&mut AccessCheck>,
    frames: &mut Vec<IncomingFrame>,
    cx: &mut Context<'_>,
) -> Poll<ControlFlow<End>> {
    for _ in 0..DEVICE_FRAMES {
        let frame = match ready!(requests.poll_next_unpin(cx)) {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => {
                tracing::debug!(%error, "failed to read from a device's stream");
                return Poll::Ready(ControlFlow::Break(End::Broken));
            }
            None => return Poll::Ready(ControlFlow::Break(End::Finished)),
        };
        frames.reserve_exact(if frames.is_empty() { 1 } else { DEVICE_FRAMES - frames.len() });
        match &mut access {
            None => frames.push(frame),
            Some(access) => {
                if let ControlFlow::Break(end) = access.filter(frame, frames) {
                    return Poll::Ready(ControlFlow::Break(end));
                }
            }
        }
    }
    Poll::Ready(ControlFlow::Continue(()))
}
