//! The frames of a connection for its transport to write.

use std::{
    ops::ControlFlow,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use futures::{Stream, StreamExt};

use super::{Connection, outgoing_frame::OutgoingFrame};

/// The frames that a transport writes to a device's agent, in order.
///
/// A frame is chosen when it is polled for, not before: the device's clock starts then, and a call
/// that was cancelled or came too late is never written. Ends when the connection has ended; its
/// last frame then says why. Dropping it means that the connection is lost.
pub struct OutgoingFrames {
    pub(crate) connection: Arc<Connection>,
}

impl OutgoingFrames {
    /// Hands the frames that are ready to `write`, until that returns `Break`. `None` after the last
    /// frame of all; `Pending` if none is ready.
    pub fn poll_frames(
        &mut self,
        cx: &Context<'_>,
        write: impl FnMut(OutgoingFrame) -> ControlFlow<()>,
    ) -> Poll<Option<()>> {
        self.connection.poll_frames(cx, write)
    }

    /// True if a single call is ready, for a device that has others in flight. A transport that lets other tasks run first is likely to
    /// find more calls for the same write.
    pub fn expects_more_calls(&self) -> bool {
        self.connection.expects_more_calls()
    }

    /// The next frame; `None` after the last.
    ///
    /// # Cancel safety
    /// Nothing is lost by dropping the future.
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
