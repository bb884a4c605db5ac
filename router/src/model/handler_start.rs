//! Lets an in-process caller observe a call's progress and apply its own timeout to the handler.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

use tokio::sync::Notify;

/// The progress of a call to a device of this node.
///
/// A call's deadline includes the time spent waiting for device capacity. To limit only the
/// handler's running time, a caller sets a distant deadline and starts its own timer when the call
/// is [sent](Self::sent). When that timer expires, it ends the call with [`Self::time_out`].
#[derive(Debug, Default)]
pub struct HandlerStart {
    /// Upper bound on the timeout passed to the device, measured from when the call is sent.
    pub(crate) time_limit: Option<Duration>,
    /// See [`Self::marked`].
    pub(crate) mark: Option<u64>,
    pub(crate) sent: Flag,
    pub(crate) started: Flag,
    pub(crate) timed_out: Flag,
}

impl HandlerStart {
    /// Creates a tracker for a call whose handler the device stops after `time_limit`, even if the
    /// deadline is later.
    pub fn with_time_limit(time_limit: Duration) -> Self {
        Self { time_limit: Some(time_limit), ..Self::default() }
    }

    /// Embeds `mark` in the call's token, by which [`crate::Router::cancel_marked`] finds the call
    /// from any node.
    #[must_use]
    pub fn marked(self, mark: u64) -> Self {
        Self { mark: Some(mark), ..self }
    }

    /// Resolves once the device has spare capacity and the transport has taken the call.
    ///
    /// # Cancel safety
    /// May be dropped and called again.
    pub async fn sent(&self) {
        self.sent.wait().await;
    }

    /// Resolves once the device reports that the handler has started.
    ///
    /// This never resolves if the agent does not support the report, if it returns the stored
    /// result of an earlier execution, or if another node holds the device. Always await the call's
    /// result concurrently.
    ///
    /// # Cancel safety
    /// May be dropped and called again.
    pub async fn reported(&self) {
        self.started.wait().await;
    }

    /// Fails a call made with [`crate::Router::invoke_session`] with `DEADLINE` and cancels it on
    /// the device.
    pub fn time_out(&self) {
        self.timed_out.set();
    }

    /// Records the device's report that the handler has started.
    pub(crate) fn report(&self) {
        self.started.set();
    }
}

/// A flag that is set once and can be awaited.
#[derive(Debug, Default)]
pub(crate) struct Flag {
    is_set: AtomicBool,
    changed: Notify,
}

impl Flag {
    pub(crate) fn set(&self) {
        self.is_set.store(true, Ordering::Release);
        self.changed.notify_waiters();
    }

    pub(crate) fn is_set(&self) -> bool {
        self.is_set.load(Ordering::Acquire)
    }

    pub(crate) async fn wait(&self) {
        // Create the future before the check so that no notification is missed.
        let changed = self.changed.notified();
        if !self.is_set() {
            changed.await;
        }
    }
}
