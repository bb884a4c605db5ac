//! Fails requests that arrive too slowly, and limits the memory that a connection's partially
//! received messages use.
//!
//! The timeout applies per message, so a stream may be idle between messages indefinitely. If the node has no
//! memory for a message of a stream, reading pauses, because an error would end all calls of the stream.

use std::{
    pin::Pin,
    sync::LazyLock,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body as HttpBody, Frame, SizeHint};
use metrics::counter;
use pin_project_lite::pin_project;
use rollcall_proto::grpc_messages::MessageScanner;
use rollcall_router::{Failure, Reason};
use rollcall_transport::{
    ConnectionBudget, MemoryUse, OverLimit, PartialRequest, Peer, limits::MEMORY_RECHECK,
};
use tokio::time::{Instant, Sleep, sleep, sleep_until};
use tonic::Status;
use tower::{BoxError, Layer, Service};

use crate::{
    api::{
        error::{Refusal, status},
        grpc::reflection,
    },
    limits::REQUEST_BYTES_PER_SECOND,
    listener::BodyError,
    telemetry::metric_names::REQUESTS_TOO_SLOW,
};

/// A layer that enforces the read timeout on request bodies.
#[derive(Debug, Clone, Copy)]
pub struct ReadTimeoutLayer {
    timeout: Duration,
}

impl ReadTimeoutLayer {
    /// Creates a layer that gives each message `timeout` to arrive, plus additional time
    /// proportional to its size; see [`REQUEST_BYTES_PER_SECOND`].
    pub fn new(timeout: Duration) -> Self {
        Self { timeout }
    }
}

impl<S> Layer<S> for ReadTimeoutLayer {
    type Service = ReadTimeout<S>;

    fn layer(&self, inner: S) -> Self::Service {
        ReadTimeout { inner, timeout: self.timeout }
    }
}

/// A request extension that marks a body whose read timeout and memory limit are already enforced
/// elsewhere.
#[derive(Debug, Clone, Copy)]
pub struct ReadTimeoutApplied;

/// The service produced by [`ReadTimeoutLayer`].
#[derive(Debug, Clone)]
pub struct ReadTimeout<S> {
    inner: S,
    timeout: Duration,
}

impl<S, B> Service<Request<B>> for ReadTimeout<S>
where
    S: Service<Request<TimedBody<B>>, Response = Response<tonic::body::Body>>,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let timeout = self.timeout;
        let path = request.uri().path();
        let is_timed = request.extensions().get::<ReadTimeoutApplied>().is_some();
        let progress = if is_timed || OWN_TIMEOUTS.contains(&path) {
            Progress::untimed()
        } else if !streams_requests(path) {
            Progress::of_one(Instant::now())
        } else {
            Progress::of_messages()
        };
        let connection =
            request.extensions().get().map(|peer: &Peer| peer.budget.clone()).unwrap_or_default();
        let purpose =
            if progress.messages == Messages::Many { MemoryUse::StreamMessage } else { MemoryUse::Call };
        let arriving = PartialRequest::for_use(connection, purpose);
        self.inner.call(request.map(|inner| TimedBody {
            inner,
            progress,
            timeout,
            arriving,
            withheld: None,
            timer: None,
        }))
    }
}

/// Node-to-node streams whose services enforce their own timeouts.
const OWN_TIMEOUTS: [&str; 2] =
    ["/rollcall.peer.v1.LinkService/Link", "/rollcall.peer.v1.RaftService/InstallSnapshot"];

/// Returns whether the method at `path` is client-streaming.
fn streams_requests(path: &str) -> bool {
    // The list is short, so a linear search is faster than hashing the path.
    static PATHS: LazyLock<Vec<String>> = LazyLock::new(reflection::request_streams);
    PATHS.iter().any(|known| known == path)
}

pin_project! {
    /// A request body that fails if a message arrives too slowly or exceeds the connection's memory
    /// budget.
    pub struct TimedBody<B> {
        #[pin]
        inner: B,
        progress: Progress,
        timeout: Duration,
        arriving: PartialRequest,
        // The data that begins a message for which the node has no memory yet, and the time of the next check.
        withheld: Option<Box<(Bytes, Pin<Box<Sleep>>)>>,
        timer: Option<Pin<Box<Sleep>>>,
    }
}

impl<B> TimedBody<B> {
    /// Wraps the body of a unary request that arrived at `begun`.
    pub(crate) fn of_one(inner: B, begun: Instant, timeout: Duration, connection: ConnectionBudget) -> Self {
        let arriving = PartialRequest::new(connection);
        Self { inner, progress: Progress::of_one(begun), timeout, arriving, withheld: None, timer: None }
    }
}

impl<B> HttpBody for TimedBody<B>
where
    B: HttpBody<Data = Bytes>,
    B::Error: Into<BoxError>,
{
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let this = self.project();
        while let Some(withheld) = this.withheld {
            ready!(withheld.1.as_mut().poll(cx));
            match this.arriving.resize(this.progress.required_bytes()) {
                Ok(()) => {
                    // The wait was not the client's fault.
                    this.progress.begun = Some(Instant::now());
                    return Poll::Ready(this.withheld.take().map(|withheld| Ok(Frame::data(withheld.0))));
                }
                Err(OverLimit::Node) if this.progress.due(*this.timeout) > Some(Instant::now()) => {
                    withheld.1.as_mut().reset(Instant::now() + MEMORY_RECHECK);
                }
                Err(limit) => return Poll::Ready(Some(Err(too_large(limit).into()))),
            }
        }
        if let Poll::Ready(frame) = this.inner.poll_frame(cx) {
            if let Some(Ok(frame)) = &frame
                && let Some(data) = frame.data_ref()
            {
                this.progress.received(data, Instant::now);
                match this.arriving.resize(this.progress.required_bytes()) {
                    Ok(()) => {}
                    Err(OverLimit::Node) if this.progress.messages == Messages::Many => {
                        *this.withheld = Some(Box::new((data.clone(), Box::pin(sleep(MEMORY_RECHECK)))));
                        cx.waker().wake_by_ref();
                        return Poll::Pending;
                    }
                    Err(limit) => return Poll::Ready(Some(Err(too_large(limit).into()))),
                }
            }
            // Detect a stream that ends in the middle of a message. tonic would treat one that ends
            // just after a length prefix as complete.
            if frame.is_none() && this.progress.messages == Messages::Many && this.progress.bytes > 0 {
                *this.progress = Progress::of_messages();
                let problem = "the request body ended in the middle of a message";
                let refusal = Status::from(Refusal::not_executed(Reason::InvalidArgument, problem));
                return Poll::Ready(Some(Err(refusal.into())));
            }
            return Poll::Ready(frame.map(|frame| frame.map_err(Into::into)));
        }
        // Allocate a timer only while a message is incomplete.
        let Some(until) = this.progress.due(*this.timeout) else {
            *this.timer = None;
            return Poll::Pending;
        };
        let timer = this.timer.get_or_insert_with(|| Box::pin(sleep_until(until)));
        loop {
            ready!(timer.as_mut().poll(cx));
            if timer.deadline() >= until {
                counter!(REQUESTS_TOO_SLOW).increment(1);
                return Poll::Ready(Some(Err(too_slow().into())));
            }
            timer.as_mut().reset(until);
        }
    }

    fn is_end_stream(&self) -> bool {
        self.withheld.is_none() && self.inner.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.inner.size_hint()
    }
}

fn too_slow() -> Status {
    Refusal::not_executed(
        Reason::Deadline,
        "timed out reading the request: it arrived too slowly (see `request_timeout`)",
    )
    .into()
}

/// Counts and returns the error for a request that exceeds a memory budget.
fn too_large(limit: OverLimit) -> Status {
    status::of_failure(&Failure::from(BodyError::from(limit)))
}

/// Tracks how much of the current message has arrived.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Progress {
    messages: Messages,
    /// When the incomplete message started to arrive, or `None` if there is none.
    begun: Option<Instant>,
    bytes: u64,
    /// The message's total size according to its prefix.
    whole: u64,
    scanner: MessageScanner,
}

/// How the messages of a request are timed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Messages {
    /// A single message, which is timed and charged until the request ends.
    One,
    /// A stream of messages, each timed separately.
    Many,
    /// The body is not inspected, because it is timed elsewhere.
    Untimed,
}

impl Progress {
    fn of_one(begun: Instant) -> Self {
        Self { messages: Messages::One, begun: Some(begun), ..Self::of_messages() }
    }

    fn of_messages() -> Self {
        Self { messages: Messages::Many, begun: None, bytes: 0, whole: 0, scanner: MessageScanner::default() }
    }

    fn untimed() -> Self {
        Self { messages: Messages::Untimed, ..Self::of_messages() }
    }

    /// Records the arrival of `data`. Calls `now` only if the data leaves a new message incomplete.
    fn received(&mut self, mut data: &[u8], now: impl FnOnce() -> Instant) {
        if self.messages == Messages::Untimed {
            return;
        }
        while !data.is_empty() {
            let before = data.len();
            let done = self.scanner.advance(&mut data);
            self.bytes += (before - data.len()) as u64;
            if !done {
                self.whole = self.bytes + self.scanner.missing() as u64;
            }
            if done && self.messages == Messages::Many {
                *self = Self::of_messages();
            }
        }
        if self.bytes > 0 && self.begun.is_none() {
            self.begun = Some(now());
        }
    }

    /// Returns the memory that the current message needs. The decoder allocates its full size up
    /// front.
    fn required_bytes(&self) -> u64 {
        self.bytes.max(self.whole)
    }

    /// Returns the deadline of the incomplete message, if there is one.
    fn due(&self, timeout: Duration) -> Option<Instant> {
        let size_allowance = Duration::from_millis(self.bytes * 1_000 / REQUEST_BYTES_PER_SECOND);
        Some(self.begun? + timeout + size_allowance)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use http_body_util::BodyExt;
    use proptest::prelude::*;
    use tonic::Code;

    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(10);

    /// A body that yields each chunk after a delay, and then stalls.
    struct Parts {
        left: VecDeque<(Duration, Bytes)>,
        pause: Option<Pin<Box<Sleep>>>,
    }

    impl HttpBody for Parts {
        type Data = Bytes;
        type Error = BoxError;

        fn poll_frame(
            mut self: Pin<&mut Self>,
            cx: &mut Context<'_>,
        ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
            let Some(pause) = self.left.front().map(|(pause, _)| *pause) else { return Poll::Pending };
            let timer = self.pause.get_or_insert_with(|| Box::pin(tokio::time::sleep(pause)));
            ready!(timer.as_mut().poll(cx));
            self.pause = None;
            let part = self.left.pop_front().map(|(_, part)| Ok(Frame::data(part)));
            Poll::Ready(part)
        }
    }

    /// Returns the number of chunks that were read before the timeout, and the elapsed time.
    async fn taken(progress: Progress, parts: &[(u64, usize)]) -> (usize, Duration) {
        let left =
            parts.iter().map(|(pause, bytes)| (Duration::from_secs(*pause), Bytes::from(vec![9; *bytes])));
        let inner = Parts { left: left.collect(), pause: None };
        let mut body = TimedBody {
            inner,
            progress,
            timeout: TIMEOUT,
            arriving: PartialRequest::new(ConnectionBudget::UNCOUNTED),
            withheld: None,
            timer: None,
        };
        let (begun, mut taken) = (Instant::now(), 0);
        loop {
            match body.frame().await {
                Some(Ok(_)) => taken += 1,
                Some(Err(error)) => {
                    let status = Status::from_error(error);
                    assert_eq!(status.code(), Code::DeadlineExceeded, "{status:?}");
                    return (taken, begun.elapsed());
                }
                None => panic!("body ended instead of timing out"),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn stalled_request_times_out() {
        let one = Progress::of_one(Instant::now());
        assert_eq!(taken(one, &[(1, 1)]).await, (1, TIMEOUT));
        assert_eq!(taken(Progress::of_messages(), &[(60, 1)]).await, (1, Duration::from_secs(70)));
    }

    #[tokio::test]
    async fn stream_ending_mid_message_fails() {
        let read = async |wire: &'static [u8]| {
            let body = TimedBody {
                inner: http_body_util::Full::new(Bytes::from_static(wire)),
                progress: Progress::of_messages(),
                timeout: TIMEOUT,
                arriving: PartialRequest::new(ConnectionBudget::UNCOUNTED),
                withheld: None,
                timer: None,
            };
            body.collect().await.map(drop).map_err(|error| Status::from_error(error).code())
        };
        assert_eq!(read(&[0, 0, 0, 0, 1, 7]).await, Ok(()));
        assert_eq!(read(&[0, 0, 0, 0, 1]).await, Err(Code::InvalidArgument));
    }

    #[test]
    fn streams_with_dedicated_timeouts_are_exempt() {
        let mut progress = Progress::untimed();
        progress.received(&[0, 0, 1], Instant::now);
        assert_eq!((progress.due(TIMEOUT), progress.required_bytes()), (None, 0));
        assert!(
            OWN_TIMEOUTS.iter().all(|path| streams_requests(path)),
            "OWN_TIMEOUTS should list only client-streaming methods"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn request_at_minimum_rate_does_not_time_out() {
        let one = Progress::of_one(Instant::now());
        let enough = REQUEST_BYTES_PER_SECOND as usize;
        assert_eq!(taken(one, &[(1, enough); 100]).await.0, 100);
        let one = Progress::of_one(Instant::now());
        let too_slow = taken(one, &[(1, enough / 2); 100]).await.0;
        assert!((19..21).contains(&too_slow), "slow request timed out after {too_slow} chunks");
    }

    #[test]
    fn required_capacity_follows_length_prefix() {
        let mut one = Progress::of_one(Instant::now());
        one.received(&[0, 0, 1], Instant::now);
        assert_eq!(one.required_bytes(), 3);
        one.received(&[0, 0, 7], Instant::now);
        assert_eq!(one.required_bytes(), 5 + 0x1_0000);
        let mut many = Progress::of_messages();
        many.received(&[0, 0, 0, 0, 1, 7, 0, 0, 0, 1, 0], Instant::now);
        assert_eq!(many.required_bytes(), 5 + 0x100);
        many.received(&[7; 0x100], Instant::now);
        assert_eq!(many.required_bytes(), 0);
    }

    proptest! {
        /// The property holds however the messages are split into chunks.
        #[test]
        fn timeout_runs_only_while_message_is_incomplete(
            lengths in prop::collection::vec(0..40_usize, 1..8), cut in 1..50_usize,
        ) {
            let mut wire = Vec::new();
            let mut ends = vec![0];
            for length in lengths {
                wire.push(0);
                wire.extend((length as u32).to_be_bytes());
                wire.extend(vec![7; length]);
                ends.push(wire.len());
            }
            let (mut progress, mut sent) = (Progress::of_messages(), 0);
            for part in wire.chunks(cut) {
                progress.received(part, Instant::now);
                sent += part.len();
                prop_assert_eq!(progress.due(TIMEOUT).is_none(), ends.contains(&sent), "after {} bytes, with message boundaries at {:?}", sent, &ends);
            }
        }
    }
}
