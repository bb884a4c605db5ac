//! The sending half of a device connection.

use std::{
    ops::ControlFlow,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Stream, StreamExt};

use super::{Connection, outgoing_frame::OutgoingFrame};
use crate::CredentialEnd;

/// The stream of frames that a transport writes to an agent.
///
/// Each frame is chosen only when the transport polls for it. A call's remaining time is therefore
/// computed at the last moment, and a cancelled or expired call is never written. The stream ends
/// when the connection does, after a final frame with the reason. Dropping it marks the connection
/// as lost.
pub struct OutgoingFrames {
    pub(crate) connection: Arc<Connection>,
}

impl OutgoingFrames {
    /// Passes ready frames to `write` until it returns `Break`. Returns `Pending` if no frame is
    /// ready, and `None` once the stream has ended.
    pub fn poll_frames(
        &mut self,
        cx: &Context<'_>,
        write: impl FnMut(OutgoingFrame) -> ControlFlow<()>,
    ) -> Poll<Option<()>> {
        self.connection.poll_frames(cx, write)
    }

    /// Returns `true` if exactly one call is ready to be written and its device has other calls in
    /// flight. More calls are then likely to follow, so the transport can yield first to batch them
    /// into one write.
    pub fn expects_more_calls(&self) -> bool {
        self.connection.expects_more_calls()
    }

    /// Records that the connection's credential has stopped being valid. This is reported as the
    /// reason when the connection ends.
    pub fn credential_ended(&self, end: CredentialEnd) {
        self.connection.credential_ended(end);
    }

    /// Returns the next frame, or `None` once the stream has ended.
    ///
    /// # Cancel safety
    /// No frame is lost if the future is dropped.
    pub async fn recv(&mut self) -> Option<OutgoingFrame> {
        self.next().await
    }
}

impl Stream for OutgoingFrames {
    type Item = OutgoingFrame;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let mut next = None;
        ready!(self.poll_frames(cx, |frame| {
            next = Some(frame);
            ControlFlow::Break(())
        }));
        Poll::Ready(next)
    }
}

impl Drop for OutgoingFrames {
    fn drop(&mut self) {
        self.connection.transport_lost();
    }
}
