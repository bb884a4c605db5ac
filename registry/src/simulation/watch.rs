//! A variant of Tokio's `watch` channel that wakes its receivers in FIFO order. Tokio's own order
//! is random, which would make simulations nondeterministic.

use std::sync::Arc;

use futures::FutureExt;
use tokio::{
    sync::{Notify, watch},
    task::unconstrained,
};

pub use watch::{
    Ref,
    error::{RecvError, SendError},
};

/// See [`watch::Sender`].
#[derive(Debug)]
pub struct Sender<T> {
    value: watch::Sender<T>,
    /// Shared by all senders, so that the receivers are notified when the last one is dropped.
    changed: Arc<Changed>,
}

/// See [`watch::Receiver`].
#[derive(Debug)]
pub struct Receiver<T> {
    value: watch::Receiver<T>,
    changed: Arc<Notify>,
}

/// Notifies the receivers of changes, and once more when dropped.
#[derive(Debug)]
struct Changed(Arc<Notify>);

impl Drop for Changed {
    fn drop(&mut self) {
        self.0.notify_waiters();
    }
}

/// See [`watch::channel`].
pub fn channel<T>(init: T) -> (Sender<T>, Receiver<T>) {
    let (sender, value) = watch::channel(init);
    let changed = Arc::new(Changed(Arc::default()));
    let receiver = Receiver { value, changed: Arc::clone(&changed.0) };
    (Sender { value: sender, changed }, receiver)
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), changed: Arc::clone(&self.changed) }
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), changed: Arc::clone(&self.changed) }
    }
}

impl<T> Sender<T> {
    /// See [`watch::Sender::send`].
    ///
    /// # Errors
    /// Fails if there are no receivers.
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        self.value.send(value)?;
        self.changed.0.notify_waiters();
        Ok(())
    }

    /// See [`watch::Sender::send_replace`].
    pub fn send_replace(&self, value: T) -> T {
        let previous = self.value.send_replace(value);
        self.changed.0.notify_waiters();
        previous
    }

    /// See [`watch::Sender::send_if_modified`].
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let modified = self.value.send_if_modified(modify);
        if modified {
            self.changed.0.notify_waiters();
        }
        modified
    }

    /// See [`watch::Sender::borrow`].
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// See [`watch::Sender::subscribe`].
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { value: self.value.subscribe(), changed: Arc::clone(&self.changed.0) }
    }
}

impl<T> Receiver<T> {
    /// See [`watch::Receiver::changed`].
    ///
    /// # Errors
    /// Fails if all senders have been dropped.
    pub async fn changed(&mut self) -> Result<(), RecvError> {
        loop {
            // Register before checking, so that no change is missed.
            let notify = Arc::clone(&self.changed);
            let mut notified = std::pin::pin!(notify.notified());
            notified.as_mut().enable();
            // Tokio's cooperative budget could make this single poll return `Pending` despite a
            // change, and nothing would poll again.
            if let Some(changed) = unconstrained(self.value.changed()).now_or_never() {
                return changed;
            }
            notified.await;
        }
    }

    /// Waits until the value satisfies `wanted`.
    ///
    /// # Errors
    /// Fails if all senders have been dropped.
    pub async fn wait_for(&mut self, mut wanted: impl FnMut(&T) -> bool) -> Result<(), RecvError> {
        while !wanted(&self.borrow_and_update()) {
            self.changed().await?;
        }
        Ok(())
    }

    /// See [`watch::Receiver::borrow`].
    pub fn borrow(&self) -> Ref<'_, T> {
        self.value.borrow()
    }

    /// See [`watch::Receiver::borrow_and_update`].
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        self.value.borrow_and_update()
    }
}
