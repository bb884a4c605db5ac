//! Sends the requests of a stream, and repeats those that fail.

use std::{
    fmt,
    sync::{Arc, OnceLock},
    time::Duration,
};

use bytes::Bytes;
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

use crate::{
    api::{Outcome, Reason},
    client::CallError,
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
}

/// The means to send requests about one stream. Cheap to clone.
#[derive(Clone)]
pub(super) struct Requests {
    channel: Arc<dyn StreamChannel>,
    id: StreamId,
    first_error: Arc<OnceLock<CallError>>,
}

impl fmt::Debug for Requests {
    /// Omits the ID, which grants access to the stream.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").finish_non_exhaustive()
    }
}

impl Requests {
    pub(super) fn new(channel: Arc<dyn StreamChannel>, id: StreamId) -> Self {
        Self { channel, id, first_error: Arc::default() }
    }

    /// Returns the first error that [`Self::send`] has returned for this stream.
    pub(super) fn first_error(&self) -> Option<CallError> {
        self.first_error.get().cloned()
    }

    /// Sends a request until the device replies. `timeout` applies to each attempt.
    ///
    /// # Errors
    /// Fails if repeating the request cannot help, or if it has been failing for [`STREAM_IDLE`].
    pub(super) async fn send(
        &self,
        operation: Operation,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Completed, CallError> {
        self.repeat(Request { id: self.id, operation }, payload, timeout).await.inspect_err(|error| {
            self.first_error.get_or_init(|| error.clone());
        })
    }

    async fn repeat(
        &self,
        request: Request,
        payload: Bytes,
        timeout: Duration,
    ) -> Result<Completed, CallError> {
        let (mut failures, mut failing_since) = (0, None);
        loop {
            let began = Instant::now();
            let error = match self.channel.send(request, payload.clone(), timeout).await {
                Ok(StreamResponse { status: Some(Status::Gone), .. }) => {
                    let message = "the device has ended the stream: its agent has stopped, or had no contact with this \
                                   caller for too long";
                    return Err(cut(Reason::DeviceLost, message));
                }
                Ok(StreamResponse { status: Some(status), payload }) => {
                    return Ok(Completed { status, payload, elapsed: began.elapsed() });
                }
                Ok(StreamResponse { status: None, .. }) => return Err(unexpected_reply()),
                Err(error) => error,
            };
            if is_final(&error) {
                return Err(CallError { outcome: Outcome::Executed, ..error });
            }
            if failing_since.get_or_insert_with(Instant::now).elapsed() >= STREAM_IDLE {
                let message = format!("the device was unreachable for {} s: {error}", STREAM_IDLE.as_secs());
                return Err(CallError { device_id: error.device_id, ..cut(Reason::DeviceLost, message) });
            }
            sleep(BACKOFF.pause(failures, rand::random())).await;
            failures += 1;
        }
    }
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
