//! Applies `request_timeout` and the node's memory budget to the messages of a WebSocket.
//!
//! tungstenite does not report a message before it is complete. This module therefore counts the
//! bytes that it has read since the previous message, and samples that count periodically.

use std::{
    sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;
use rollcall_transport::{ConnectionBudget, MemoryUse, PartialRequest};
use tokio::{
    sync::Notify,
    time::{Instant, sleep},
};
use tokio_tungstenite::tungstenite::Message;

use crate::limits::{REQUEST_BYTES_PER_SECOND, WEBSOCKET_READ_AHEAD_BYTES, WEBSOCKET_READ_BYTES};

/// The size of a client's control frame without its payload (RFC 6455, section 5.2).
const CONTROL_HEADER_BYTES: usize = 6;

/// The progress of the message that a socket is receiving.
pub(super) struct PartialMessage {
    timeout: Duration,
    bytes: AtomicUsize,
    /// The number of messages completed before this one.
    number: AtomicU64,
    memory: Mutex<PartialRequest>,
    /// Notified if the node has no memory for the message.
    pub(super) over_budget: Notify,
}

impl PartialMessage {
    pub(super) fn new(timeout: Duration, connection: ConnectionBudget) -> Self {
        let memory = Mutex::new(PartialRequest::for_use(connection, MemoryUse::StreamMessage));
        Self { timeout, bytes: 0.into(), number: 0.into(), memory, over_budget: Notify::new() }
    }

    /// Records that `bytes` were read from the socket.
    pub(super) fn add(&self, bytes: usize) {
        let total = self.bytes.fetch_add(bytes, Relaxed) + bytes;
        // Many small messages can arrive in one read, and their calls are refused individually.
        if total > WEBSOCKET_READ_AHEAD_BYTES && self.memory.lock().resize(total as u64).is_err() {
            self.over_budget.notify_one();
        }
    }

    /// Records that `message` is complete.
    pub(super) fn completed(&self, message: &Message) {
        if message.is_ping() || message.is_pong() {
            // A control frame may come between the fragments of a message.
            let bytes = self.bytes.load(Relaxed).saturating_sub(message.len() + CONTROL_HEADER_BYTES);
            self.bytes.store(bytes, Relaxed);
        } else {
            self.bytes.store(0, Relaxed);
            // Shrinking cannot fail.
            let _ = self.memory.lock().resize(0);
            self.number.fetch_add(1, Relaxed);
        }
    }

    /// Resolves when a message has taken longer than the timeout plus the time allowed for its size.
    /// A partial message that fits into the permanent read buffer costs nothing, and is not timed.
    pub(super) async fn overdue(&self) {
        let mut timed: Option<(u64, Instant)> = None;
        loop {
            sleep(self.timeout / 4).await;
            let (number, bytes) = (self.number.load(Relaxed), self.bytes.load(Relaxed));
            timed = timed.filter(|(timed, _)| *timed == number);
            if bytes > WEBSOCKET_READ_BYTES {
                let (_, since) = timed.get_or_insert_with(|| (number, Instant::now()));
                if since.elapsed()
                    >= self.timeout + Duration::from_secs(bytes as u64 / REQUEST_BYTES_PER_SECOND)
                {
                    return;
                }
            }
        }
    }
}
