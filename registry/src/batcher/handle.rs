//! The interface for submitting changes to the batcher's task.

use tokio::sync::{mpsc, oneshot};

use super::{
    core::Completion,
    message::{LogEvent, Submission},
};
use crate::{
    clock::BootInstant,
    commands::SessionChange,
    handle::{ChangeError, Opened},
    limits::{BATCH_RETRY_AFTER, CHANGE_TIMEOUT},
};

/// Submits session changes to this node's batcher. Cheap to clone.
#[derive(Clone)]
pub struct BatcherHandle {
    pub(super) submissions: mpsc::Sender<Submission>,
    pub(super) closes: mpsc::Sender<SessionChange>,
    pub(super) log_events: mpsc::UnboundedSender<LogEvent>,
}

impl BatcherHandle {
    /// Submits a change and waits until this node has applied it.
    ///
    /// # Errors
    /// See [`ChangeError`]. [`ChangeError::QueueFull`] is returned immediately.
    ///
    /// # Cancel safety
    /// Dropping the future does not withdraw the change.
    pub async fn submit(&self, change: SessionChange) -> Result<Opened, ChangeError> {
        let (answer, answered) = oneshot::channel();
        let deadline = BootInstant::now() + CHANGE_TIMEOUT;
        self.submissions.try_send(Submission { change, deadline, answer }).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => ChangeError::QueueFull { retry_after: BATCH_RETRY_AFTER },
            mpsc::error::TrySendError::Closed(_) => ChangeError::Stopping,
        })?;
        // The worker enforces the deadline. If the worker exits first, the change may already have
        // been sent to the leader.
        match answered.await {
            Ok(Completion::Done(opened)) => Ok(opened),
            Ok(Completion::Failed(error)) => Err(error),
            Err(_) => Err(ChangeError::Unknown { retry_after: BATCH_RETRY_AFTER }),
        }
    }

    /// Submits a close without waiting for the result. Returns `false` if the queue is full.
    pub fn close(&self, change: SessionChange) -> bool {
        self.closes.try_send(change).is_ok()
    }

    /// Passes an applied log event to the worker without blocking the apply loop. The channel is
    /// unbounded but stays short, because only one batch is in flight.
    pub(crate) fn notify(&self, event: LogEvent) {
        // Sending fails only if the worker has exited.
        let _ = self.log_events.send(event);
    }
}
