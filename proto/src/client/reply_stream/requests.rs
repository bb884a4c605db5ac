//! Sends the requests of a stream, and repeats those that fail.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
use parking_lot::Mutex;
use rollcall_session::{
    Backoff,
    limits::STREAM_IDLE,
    stream::{Operation, Request, Status, StreamId},
};
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};
use tonic::Code;

use super::recovery::Turn;
use crate::{
    api::{Outcome, Reason},
    client::{CallError, limits::PART_TIMEOUT},
};

/// The delay between attempts. It is short, because the stream stalls in the meantime.
const BACKOFF: Backoff =
    Backoff { min: Duration::from_millis(20), max: Duration::from_millis(500), jitter: Backoff::A_FIFTH };

/// Delivers a stream's requests to its device.
#[tonic::async_trait]
pub trait StreamChannel: Send + Sync + 'static {
    /// Makes one attempt to send `request`.
    async fn send(
        &self,
        request: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<StreamResponse, CallError>;
}

/// A device's reply to a stream request.
#[derive(Debug)]
pub struct StreamResponse {
    /// `None` if the control value is missing or malformed.
    status: Option<Status>,
    payload: Bytes,
}

impl StreamResponse {
    /// Creates a response from a reply's control value and payload.
    pub fn new(control: Option<&str>, payload: Bytes) -> Self {
        Self { status: control.and_then(|text| text.parse().ok()), payload }
    }
}

/// A reply that allows the stream to continue.
#[derive(Debug)]
pub(super) struct Completed {
    pub(super) status: Status,
    pub(super) payload: Bytes,
    /// The duration of the successful attempt.
    pub(super) elapsed: Duration,
    pub(super) was_repeated: bool,
}

/// The means to send requests about one stream. Cheap to clone.
#[derive(Clone)]
pub(super) struct Requests {
    channel: Arc<dyn StreamChannel>,
    id: StreamId,
    first_error: Arc<OnceLock<CallError>>,
    /// The latest time at which the device is known to have been connected.
    alive_at: Arc<Mutex<Instant>>,
}

impl fmt::Debug for Requests {
    /// Omits the ID, which grants access to the stream.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").finish_non_exhaustive()
    }
}

impl Requests {
    pub(super) fn new(channel: Arc<dyn StreamChannel>, id: StreamId) -> Self {
        Self { channel, id, first_error: Arc::default(), alive_at: Arc::new(Mutex::new(Instant::now())) }
    }

    /// Returns the first error that [`Self::send`] has returned for this stream.
    pub(super) fn first_error(&self) -> Option<CallError> {
        self.first_error.get().cloned()
    }

    /// Sends a request until the device replies. `timeout` applies to each attempt.
    ///
    /// # Errors
    /// Fails if repeating the request cannot help, or if the device has shown no sign of life for
    /// [`STREAM_IDLE`].
    pub(super) async fn send(
        &self,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Completed, CallError> {
        self.send_in_turn(&Turn::default(), operation, payload, timeout).await
    }

    /// Like [`Self::send`], for a part whose attempts wait for their `turn`.
    pub(super) async fn send_in_turn(
        &self,
        turn: &Turn,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Completed, CallError> {
        self.repeat(turn, operation, payload, timeout).await.inspect_err(|error| {
            self.first_error.get_or_init(|| error.clone());
        })
    }

    async fn repeat(
        &self,
        turn: &Turn,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Completed, CallError> {
        let (first_sent, mut failures) = (Instant::now(), 0);
        loop {
            turn.wait().await;
            let began = Instant::now();
            let error = match self.attempt(operation, payload.clone(), timeout).await {
                Ok(StreamResponse { status: Some(Status::Gone), .. }) => {
                    let message = "the device has ended the stream: an operator requested that, or its agent has \
                                   stopped, or had no contact with this caller for too long";
                    return Err(cut(Reason::DeviceLost, message));
                }
                Ok(StreamResponse { status: Some(status), payload }) => {
                    return Ok(Completed {
                        status,
                        payload,
                        elapsed: began.elapsed(),
                        was_repeated: failures > 0,
                    });
                }
                Ok(StreamResponse { status: None, .. }) => return Err(unexpected_reply()),
                Err(error) => error,
            };
            if is_final(&error) {
                return Err(CallError { outcome: Outcome::Executed, ..error });
            }
            turn.join();
            if !is_congestion(&error) && first_sent.max(*self.alive_at.lock()).elapsed() >= STREAM_IDLE {
                let message = format!("the device was unreachable for {} s: {error}", STREAM_IDLE.as_secs());
                return Err(CallError { device_id: error.device_id, ..cut(Reason::DeviceLost, message) });
            }
            sleep(BACKOFF.pause(failures, rand::random())).await;
            failures += 1;
        }
    }

    /// Sends a `watch` request, which ends when the stream has output or after some minutes.
    pub(super) async fn watch(&self) -> Watched {
        match self.attempt(Operation::Watch, Bytes::new(), PART_TIMEOUT).await {
            Ok(StreamResponse { status: Some(Status::Wait), .. }) => Watched::StillIdle,
            Err(error) if is_final(&error) => Watched::Unsupported,
            Ok(_) | Err(_) => Watched::Ended,
        }
    }

    /// Sends a request once, and records any sign that the device is alive.
    async fn attempt(
        &self,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<StreamResponse, CallError> {
        let began = Instant::now();
        let result = self.channel.send(Request { id: self.id, operation }, payload, timeout).await;
        let mut alive_at = self.alive_at.lock();
        match &result {
            Ok(_) => *alive_at = Instant::now(),
            Err(error) if is_congestion(error) => *alive_at = began.max(*alive_at),
            Err(_) => {}
        }
        result
    }
}

/// How a `watch` request ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Watched {
    StillIdle,
    /// There is output or a failure, which a read will report.
    Ended,
    /// The device does not support the request.
    Unsupported,
}

/// Returns whether the device's node accepted a request, but the reply is late. A node does that only
/// while bytes from the device keep arriving.
fn is_congestion(error: &CallError) -> bool {
    error.reason == Reason::DeviceBusy
        || error.reason == Reason::Deadline && matches!(error.stage.as_deref(), Some("write" | "device"))
}

fn is_final(error: &CallError) -> bool {
    use Reason::{
        ActionUnknown, DeviceDisabled, DeviceError, InvalidArgument, PayloadTooLarge, PermissionDenied,
        Unauthenticated,
    };
    matches!(
        error.reason,
        DeviceError
            | DeviceDisabled
            | ActionUnknown
            | PermissionDenied
            | Unauthenticated
            | InvalidArgument
            | PayloadTooLarge
    )
}

/// Returns the error for a stream that ended before it was complete.
pub(super) fn cut(reason: Reason, message: impl Into<Box<str>>) -> CallError {
    CallError::local(Code::Aborted, reason, Outcome::Executed, message)
}

pub(super) fn unexpected_reply() -> CallError {
    cut(Reason::DeviceError, "the device's reply to a stream request is invalid")
}

/// A request that runs in its own task, so that it progresses while nobody awaits it. Dropping it
/// cancels the request.
#[derive(Debug)]
pub(super) struct InFlight(JoinHandle<Result<Completed, CallError>>);

impl InFlight {
    pub(super) fn spawn(
        request: impl Future<Output = Result<Completed, CallError>> + Send + 'static,
    ) -> Self {
        Self(tokio::spawn(request))
    }

    pub(super) fn is_finished(&self) -> bool {
        self.0.is_finished()
    }

    /// Waits for the request's result. Must not be called again after it has returned.
    pub(super) async fn result(&mut self) -> Result<Completed, CallError> {
        (&mut self.0).await.unwrap_or_else(|error| Err(cut(Reason::Cancelled, error.to_string())))
    }
}

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.abort();
    }
}
