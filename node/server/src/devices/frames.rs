//! The outgoing half of a device connection.

use std::{
    ops::ControlFlow,
    pin::Pin,
    task::{Context, Poll, ready},
};

use futures::{Stream, StreamExt, channel::mpsc};
use rollcall_proto::device::AttachResponse;
use rollcall_router::{CredentialEnd, OutgoingFrame, OutgoingFrames};
use rollcall_transport::WakeGate;
use tokio_util::sync::DropGuard;

use crate::access::{AccessDenied, CredentialExpiry};

/// The stream of frames to write to a device. It ends with the connection, yielding an error if the
/// cause is an invalid credential. Dropping it also stops the reading half.
pub struct DeviceFrames {
    frames: OutgoingFrames,
    /// `None` if access control is disabled.
    access: Option<AccessFrames>,
    _gone: DropGuard,
}

/// The frames from access control, which bypass the router.
struct AccessFrames {
    answers: mpsc::Receiver<Box<AttachResponse>>,
    expiry: CredentialExpiry,
    gate: WakeGate,
}

impl AccessFrames {
    fn poll_next(
        &mut self,
        cx: &Context<'_>,
        on_end: impl Fn(CredentialEnd),
    ) -> Poll<Result<Box<AttachResponse>, AccessDenied>> {
        if self.expiry.take_rule_change() {
            self.gate.open();
        }
        self.gate.poll(cx, |cx| {
            if let Poll::Ready(Some(answer)) = self.answers.poll_next_unpin(cx) {
                return Poll::Ready(Ok(answer));
            }
            self.expiry.poll_next(cx, &on_end).map_ok(Box::new)
        })
    }
}

impl DeviceFrames {
    pub(super) fn new(
        frames: OutgoingFrames,
        answers: Option<mpsc::Receiver<Box<AttachResponse>>>,
        expiry: Option<CredentialExpiry>,
        gone: DropGuard,
    ) -> Self {
        let access = answers.zip(expiry);
        let access =
            access.map(|(answers, expiry)| AccessFrames { answers, expiry, gate: WakeGate::default() });
        Self { frames, access, _gone: gone }
    }

    /// Passes ready frames to `write` until it returns `Break`. Returns `Pending` if no frame is
    /// ready, and `None` at the end of the stream.
    pub fn poll_frames(
        &mut self,
        cx: &mut Context<'_>,
        mut write: impl FnMut(OutgoingFrame) -> ControlFlow<()>,
    ) -> Poll<Option<Result<(), AccessDenied>>> {
        match self.poll_access(cx) {
            Poll::Ready(Ok(frame)) => {
                // Ignore the result of `write`. Access control frames are rare, so the router's
                // frames can wait for the next poll.
                let _ = write(OutgoingFrame::Other(frame));
                Poll::Ready(Some(Ok(())))
            }
            Poll::Ready(Err(denied)) => Poll::Ready(Some(Err(denied))),
            Poll::Pending if self.access.as_ref().is_some_and(|access| access.expiry.is_withdrawn()) => {
                Poll::Pending
            }
            Poll::Pending => self.frames.poll_frames(cx, write).map(|frames| frames.map(Ok)),
        }
    }

    /// See [`OutgoingFrames::expects_more_calls`].
    pub fn expects_more_calls(&self) -> bool {
        self.frames.expects_more_calls()
    }

    /// Polls only for the next frame from access control.
    pub fn poll_access(&mut self, cx: &mut Context<'_>) -> Poll<Result<Box<AttachResponse>, AccessDenied>> {
        let Some(access) = &mut self.access else { return Poll::Pending };
        access.poll_next(cx, |end| self.frames.credential_ended(end))
    }
}

impl Stream for DeviceFrames {
    type Item = Result<OutgoingFrame, AccessDenied>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut next = None;
        let written = ready!(self.poll_frames(cx, |frame| {
            next = Some(frame);
            ControlFlow::Break(())
        }));
        Poll::Ready(match written {
            Some(Err(denied)) => Some(Err(denied)),
            Some(Ok(())) | None => next.map(Ok),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, task::Waker};

    use tokio::sync::watch;

    use super::*;

    #[tokio::test]
    async fn revocation_without_a_wakeup_precedes_the_next_frame() {
        let (rules, versions) = watch::channel(0);
        let current = versions.clone();
        let ended = poll_fn(move |_| match *current.borrow() {
            2 => Poll::Ready(CredentialEnd::Revoked),
            _ => Poll::Pending,
        });
        let (_answers, answers) = mpsc::channel(1);
        let expiry = CredentialExpiry::new(ended, versions);
        let mut access = AccessFrames { answers, expiry, gate: WakeGate::default() };
        for version in 1..=2 {
            assert!(access.poll_next(&Context::from_waker(Waker::noop()), drop).is_pending());
            rules.send_replace(version);
        }
        assert!(access.poll_next(&Context::from_waker(Waker::noop()), drop).is_ready());
        assert!(access.expiry.is_withdrawn());
    }
}
