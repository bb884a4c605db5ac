//! Events: messages that a device publishes to subscribers, through an [`Emitter`].

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use bytes::Bytes;
use rollcall_proto::device as wire;
use rollcall_session::{InvalidEvent, check_event};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

use crate::limits::{EVENT_OVERHEAD_BYTES, KEPT_EVENT_BYTES};

use crate::labels::Labels;

/// The content of an event. Any type that converts into [`Bytes`] also converts into an event.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Event {
    /// The data delivered to subscribers, at most 64 KiB.
    pub payload: Bytes,
    /// The media type of the payload. May be empty.
    pub content_type: String,
}

impl Event {
    /// Sets the media type of the payload.
    #[must_use]
    pub fn content_type(mut self, content_type: impl Into<String>) -> Self {
        self.content_type = content_type.into();
        self
    }
}

impl<T: Into<Bytes>> From<T> for Event {
    fn from(payload: T) -> Self {
        Self { payload: payload.into(), ..Self::default() }
    }
}

/// The reason why an event was dropped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum EmitError {
    /// The device is not attached. Events are not accepted while it is offline.
    #[error("the device is not connected")]
    NotConnected,
    /// Events are being emitted faster than the node acknowledges them.
    #[error("the event queue is full")]
    QueueFull,
    /// The topic is empty, longer than 128 bytes, or starts with the reserved prefix `rollcall.`.
    #[error("the topic must be 1 to 128 bytes long and must not start with `rollcall.`")]
    InvalidTopic,
    /// The payload exceeds 64 KiB, or the media type exceeds 512 bytes.
    #[error("the event is too large: the limits are 64 KiB of payload and 512 bytes of media type")]
    TooLarge,
}

impl From<InvalidEvent> for EmitError {
    fn from(invalid: InvalidEvent) -> Self {
        match invalid {
            InvalidEvent::Topic => Self::InvalidTopic,
            InvalidEvent::TooLarge => Self::TooLarge,
        }
    }
}

/// Publishes events on behalf of one device. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Emitter {
    inner: Arc<Inner>,
}

#[derive(Debug)]
struct Inner {
    device: usize,
    is_connected: AtomicBool,
    /// The byte budget for unacknowledged events, shared by all devices on the connection.
    budget: Arc<Semaphore>,
    /// The queue to the worker. The `budget` semaphore bounds its length.
    queue: mpsc::UnboundedSender<Emitted>,
    /// Kept here, so that a call needs only one reference to its device.
    labels: Labels,
}

/// An event queued for the worker.
#[derive(Debug)]
pub(crate) struct Emitted {
    /// The index of the device.
    pub(crate) device: usize,
    pub(crate) event: wire::Event,
    /// The event's share of the budget, which is released with the event. A gap notice has none.
    pub(crate) budget: Option<OwnedSemaphorePermit>,
}

impl Emitter {
    /// Creates one emitter for each device of a connection, and the receiver of their events.
    pub(crate) fn for_devices(
        devices: impl IntoIterator<Item = Labels>,
    ) -> (Vec<Self>, mpsc::UnboundedReceiver<Emitted>) {
        let (queue, emitted) = mpsc::unbounded_channel();
        let budget = Arc::new(Semaphore::new(KEPT_EVENT_BYTES));
        let emitter = |(device, labels)| Self::new(device, Arc::clone(&budget), queue.clone(), labels);
        (devices.into_iter().enumerate().map(emitter).collect(), emitted)
    }

    /// Creates an emitter that always fails with `NotConnected`.
    pub(crate) fn disconnected() -> Self {
        Self::new(0, Arc::new(Semaphore::new(0)), mpsc::unbounded_channel().0, Labels::unused())
    }

    fn new(
        device: usize,
        budget: Arc<Semaphore>,
        queue: mpsc::UnboundedSender<Emitted>,
        labels: Labels,
    ) -> Self {
        let is_connected = AtomicBool::new(false);
        Self { inner: Arc::new(Inner { device, is_connected, budget, queue, labels }) }
    }

    /// Publishes an event to the subscribers of `topic`, without blocking.
    ///
    /// After `Ok`, each subscriber receives the event once, or is told that it may have missed events.
    ///
    /// # Errors
    /// Returns an [`EmitError`] if the event was dropped.
    pub fn emit(&self, topic: impl Into<String>, event: impl Into<Event>) -> Result<(), EmitError> {
        let (name, Event { payload, content_type }) = (topic.into(), event.into());
        check_event(&name, payload.len(), &content_type)?;
        if !self.inner.is_connected.load(Ordering::Relaxed) {
            return Err(EmitError::NotConnected);
        }
        // `check_event` has bounded the length, so the conversion cannot fail.
        let bytes = EVENT_OVERHEAD_BYTES + name.len() + payload.len() + content_type.len();
        let budget =
            Arc::clone(&self.inner.budget).try_acquire_many_owned(u32::try_from(bytes).unwrap_or(u32::MAX));
        let budget = Some(budget.map_err(|_full| EmitError::QueueFull)?);
        let event = wire::Event { name, payload, content_type, ..wire::Event::default() };
        let emitted = Emitted { device: self.inner.device, event, budget };
        self.inner.queue.send(emitted).map_err(|_stopped| EmitError::NotConnected)
    }

    pub(crate) fn labels(&self) -> &Labels {
        &self.inner.labels
    }

    pub(crate) fn set_connected(&self, is_connected: bool) {
        self.inner.is_connected.store(is_connected, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn emit_queues_event_or_returns_specific_error() {
        let (emitters, mut emitted) = Emitter::for_devices([Labels::unused(), Labels::unused()]);
        let emit = |payload: usize| emitters[1].emit("door", vec![0; payload]);
        assert_eq!(emit(1), Err(EmitError::NotConnected));
        emitters[1].set_connected(true);
        assert_eq!(emitters[0].emit("door", "open".to_owned()), Err(EmitError::NotConnected));
        assert_eq!(emitters[1].emit("rollcall.door", "open".to_owned()), Err(EmitError::InvalidTopic));
        assert_eq!(emit(64 * 1024 + 1), Err(EmitError::TooLarge));

        while emit(64 * 1024) == Ok(()) {}
        assert_eq!(emit(64 * 1024), Err(EmitError::QueueFull));
        let first = emitted.try_recv().expect("event should be queued");
        assert_eq!((first.device, first.event.name.as_str()), (1, "door"));
        drop(first);
        assert_eq!(emit(64 * 1024), Ok(()), "dropping an event should free queue capacity");
        drop(emitted);
        assert_eq!(emit(0), Err(EmitError::NotConnected), "emit should fail after the agent stops");
    }
}
