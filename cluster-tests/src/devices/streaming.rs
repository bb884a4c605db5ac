//! An in-process device whose handlers stream their replies.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::SeqCst},
};

use anyhow::Context;
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use rollcall_agent::{Agent, AgentHandle, Call, HandlerError, Reply};
use tokio::{sync::mpsc, time::timeout};

use crate::{HEAL_TIMEOUT, SPREAD_TIMEOUT};

/// The period of [`pattern`]. It is prime, so that it divides no part size.
const PERIOD: usize = 251;
/// The size of the pieces of the action `pattern`.
const PIECE_BYTES: usize = 256 * PERIOD;

/// Returns `length` bytes, of which byte `i` is `i % 251`.
pub fn pattern(length: usize) -> Bytes {
    let period: Vec<u8> = (0..=u8::MAX).take(PERIOD).collect();
    Bytes::from(period.repeat(length.div_ceil(PERIOD))).slice(..length)
}

/// A device with a capacity of 1 and these actions:
///
/// - `feed` streams the payload, and then the pieces that the test passes to its [`Feed`].
/// - `pattern` streams as many bytes of [`pattern`] as the payload specifies.
/// - `echo` returns the payload without streaming.
#[derive(Debug)]
pub struct StreamingDevice {
    agent: AgentHandle,
    feeds: mpsc::UnboundedReceiver<Feed>,
    produced: Arc<AtomicUsize>,
}

impl StreamingDevice {
    /// Starts the agent, and waits until it is attached. It tries `servers` in order.
    pub async fn attach(device_id: &str, group: &str, servers: &[String]) -> anyhow::Result<Self> {
        let (started, feeds) = mpsc::unbounded_channel();
        let produced = Arc::new(AtomicUsize::new(0));
        let counter = produced.clone();
        let agent = Agent::builder(servers.to_vec())
            .in_order()
            .device(device_id.to_owned())
            .group(group)
            .action("feed", move |call: Call| stream_feed(call, started.clone()))
            .action("pattern", move |call: Call| stream_pattern(call, counter.clone()))
            .action("echo", |call: Call| async move { Ok::<_, HandlerError>(Reply::from(call.payload)) })
            .start();
        let attached = timeout(SPREAD_TIMEOUT, agent.attached()).await;
        attached.with_context(|| format!("{device_id} did not attach"))??;
        Ok(Self { agent, feeds, produced })
    }

    /// Waits for the next handler of `feed` to start.
    pub async fn next_feed(&mut self) -> anyhow::Result<Feed> {
        let feed = timeout(HEAL_TIMEOUT, self.feeds.recv()).await;
        feed.ok().flatten().context("no handler of `feed` has started")
    }

    /// Returns the number of bytes that the handlers of `pattern` have produced.
    pub fn produced(&self) -> usize {
        self.produced.load(SeqCst)
    }

    /// Detaches the device and waits for the agent to stop.
    pub async fn shutdown(self) {
        self.agent.shutdown().await;
    }
}

/// Controls a running handler of the action `feed`. Dropping it completes the reply.
#[derive(Debug)]
pub struct Feed(mpsc::UnboundedSender<Result<Bytes, HandlerError>>);

impl Feed {
    /// Makes the handler produce `piece`. Has no effect if the handler has stopped.
    pub fn send(&self, piece: impl Into<Bytes>) {
        let _ = self.0.send(Ok(piece.into()));
    }

    /// Makes the handler fail after its earlier pieces.
    pub fn fail(self, message: &str) {
        let _ = self.0.send(Err(HandlerError::new(message)));
    }

    /// Waits until the agent has stopped the handler. The timeout is shorter than the 60 s after
    /// which a device closes an unused stream.
    pub async fn stopped(&self) -> anyhow::Result<()> {
        timeout(HEAL_TIMEOUT, self.0.closed()).await.context("the handler is still running")
    }
}

async fn stream_feed(call: Call, started: mpsc::UnboundedSender<Feed>) -> Result<Reply, HandlerError> {
    let (sender, mut pieces) = mpsc::unbounded_channel();
    let feed = Feed(sender);
    feed.send(call.payload.clone());
    started.send(feed)?;
    call.stream("text/plain", stream::poll_fn(|cx| pieces.poll_recv(cx))).await
}

async fn stream_pattern(call: Call, produced: Arc<AtomicUsize>) -> Result<Reply, HandlerError> {
    let length: usize = String::from_utf8_lossy(&call.payload).parse()?;
    let piece = pattern(PIECE_BYTES);
    let pieces = stream::iter((0..length).step_by(PIECE_BYTES)).map(move |offset| {
        let bytes = PIECE_BYTES.min(length - offset);
        produced.fetch_add(bytes, SeqCst);
        Ok::<_, HandlerError>(piece.slice(..bytes))
    });
    call.stream("application/octet-stream", pieces).await
}
