//! Reports the size of the largest TCP segments on an outgoing connection.

use std::sync::{
    Arc,
    atomic::{AtomicU32, Ordering},
};

use socket2::SockRef;
use tokio::net::TcpStream;

use crate::platform;

/// The maximum segment size of a [`Connector`](crate::Connector)'s latest connection. Clones share the
/// value.
#[derive(Debug, Clone, Default)]
pub struct SegmentSize(Arc<AtomicU32>);

impl SegmentSize {
    /// Returns the size, or `None` before the first connection or if the system does not report it.
    pub fn bytes(&self) -> Option<usize> {
        usize::try_from(self.0.load(Ordering::Relaxed)).ok().filter(|bytes| *bytes > 0)
    }

    pub(crate) fn record(&self, connection: &TcpStream) {
        self.0.store(platform::segment_size(&SockRef::from(connection)).unwrap_or(0), Ordering::Relaxed);
    }
}
