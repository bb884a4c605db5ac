//! Ends a device connection gracefully when its credential stops being valid.
//!
//! The device receives a `GoAway` frame and has `CREDENTIAL_END_GRACE` to reconnect with its
//! current credentials, which lets its calls in flight continue on the new connection.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use rollcall_proto::device::{AttachResponse, CloseCode, GoAway, attach_response::Frame};
use rollcall_router::CredentialEnd;
use tokio::{
    sync::watch,
    time::{Sleep, sleep},
};

use super::AccessDenied;
use crate::limits::CREDENTIAL_END_GRACE;

/// Monitors the credential of a device connection.
pub struct CredentialExpiry {
    state: State,
    versions: watch::Receiver<u64>,
}

enum State {
    /// Waiting for the credential to expire or change.
    Watching(Pin<Box<dyn Future<Output = CredentialEnd> + Send>>),
    /// `GoAway` has been sent. The connection ends when the timer fires.
    Leaving(Pin<Box<Sleep>>, CredentialEnd),
}

impl CredentialExpiry {
    pub(crate) fn new(
        ended: impl Future<Output = CredentialEnd> + Send + 'static,
        versions: watch::Receiver<u64>,
    ) -> Self {
        Self { state: State::Watching(Box::pin(ended)), versions }
    }

    /// Returns whether the rules have changed since the previous call. [`Self::poll_next`] must then run before
    /// the device gets more data, because a series of changes wakes its task only once.
    pub fn take_rule_change(&mut self) -> bool {
        let has_changed = self.versions.has_changed().unwrap_or(true);
        if has_changed {
            self.versions.mark_unchanged();
        }
        has_changed
    }

    /// Returns whether `go_away` is a frame that [`Self::poll_next`] has yielded.
    pub fn has_sent(go_away: &GoAway) -> bool {
        let ends = [CredentialEnd::Expired, CredentialEnd::Revoked, CredentialEnd::PermissionsChanged];
        ends.into_iter().any(|end| go_away.message == AccessDenied::DeviceCredentialEnded(end).to_string())
    }

    /// Returns whether the device has lost its permission, and so must receive no more calls.
    pub fn is_withdrawn(&self) -> bool {
        matches!(self.state, State::Leaving(_, CredentialEnd::Revoked | CredentialEnd::PermissionsChanged))
    }

    /// Yields a `GoAway` frame when the credential ends and, after the grace period, the error that
    /// terminates the stream. `on_end` is called with the cause before the frame is yielded.
    pub fn poll_next(
        &mut self,
        cx: &mut Context<'_>,
        on_end: impl FnOnce(CredentialEnd),
    ) -> Poll<Result<AttachResponse, AccessDenied>> {
        match &mut self.state {
            State::Watching(ended) => {
                let end = ready!(ended.as_mut().poll(cx));
                on_end(end);
                self.state = State::Leaving(Box::pin(sleep(CREDENTIAL_END_GRACE)), end);
                let code = CloseCode::GoingAway.into();
                let go_away = GoAway {
                    code,
                    message: AccessDenied::DeviceCredentialEnded(end).to_string(),
                    ..GoAway::default()
                };
                Poll::Ready(Ok(AttachResponse { slot: 0, frame: Some(Frame::GoAway(go_away)) }))
            }
            State::Leaving(grace, end) => {
                ready!(grace.as_mut().poll(cx));
                Poll::Ready(Err(AccessDenied::DeviceCredentialEnded(*end)))
            }
        }
    }
}
