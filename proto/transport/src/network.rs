//! Simulated network outages, for programs that emulate devices such as phones.

use std::{
    fmt,
    future::pending,
    io,
    pin::Pin,
    task::{Context, Poll},
};

use tokio::sync::watch;

/// A switch that breaks all connections of an [`Access`](crate::Access) together. Clones share
/// their state.
#[derive(Debug, Clone)]
pub struct Network {
    is_lost: watch::Sender<bool>,
}

/// Notifies one connection of an outage.
pub(crate) struct NetworkLoss {
    /// Completes on an outage, and is `None` afterwards.
    lost: Option<Pin<Box<dyn Future<Output = ()> + Send>>>,
}

impl Network {
    /// Breaks all connections without a graceful TLS or HTTP/2 shutdown, although peers see the
    /// sockets close. New connections fail until [`Self::restore`] is called.
    pub fn lose(&self) {
        self.is_lost.send_replace(true);
    }

    /// Allows new connections again.
    pub fn restore(&self) {
        // Notify only if there was an outage, because any notification breaks open connections.
        self.is_lost.send_if_modified(std::mem::take);
    }

    /// Subscribes a new connection to outages.
    ///
    /// # Errors
    ///
    /// Fails during an outage.
    pub(crate) fn loss(&self) -> io::Result<NetworkLoss> {
        let mut is_lost = self.is_lost.subscribe();
        if *is_lost.borrow_and_update() {
            return Err(io::Error::new(io::ErrorKind::NetworkUnreachable, "the simulated network is down"));
        }
        let lost = async move {
            // The first change is always an outage. If the sender is dropped, the network stays up.
            if is_lost.changed().await.is_err() {
                pending::<()>().await;
            }
        };
        Ok(NetworkLoss { lost: Some(Box::pin(lost)) })
    }
}

impl Default for Network {
    fn default() -> Self {
        Self { is_lost: watch::Sender::new(false) }
    }
}

impl NetworkLoss {
    /// Registers the task to be woken on an outage.
    ///
    /// # Errors
    ///
    /// Returns `ConnectionReset` once an outage has occurred.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if let Some(lost) = &mut self.lost {
            match lost.as_mut().poll(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(()) => self.lost = None,
            }
        }
        Err(io::ErrorKind::ConnectionReset.into())
    }
}

impl fmt::Debug for NetworkLoss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NetworkLoss").field("is_lost", &self.lost.is_none()).finish()
    }
}
