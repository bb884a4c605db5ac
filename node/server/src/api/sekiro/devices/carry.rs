//! The I/O loop of a Sekiro device's connection. It drives a [`Session`] with the device's
//! messages, the node's frames and timer ticks.

use std::{
    collections::VecDeque,
    convert::Infallible,
    fmt::Display,
    future::poll_fn,
    task::{Context, Poll, ready},
    time::Duration,
};

use futures::{Sink, SinkExt, Stream, StreamExt};
use rollcall_registry::{RegistryView, model::ids::DeviceKey};
use rollcall_router::IncomingFrame;
use thiserror::Error;
use tokio::{
    sync::mpsc,
    time::{Instant, sleep_until, timeout},
};
use tokio_stream::wrappers::ReceiverStream;

use super::session::{Effects, FromDevice, Session, ToDevice};
use crate::{
    api::sekiro::{offload, warnings::Client},
    devices::{DeviceFrames, DeviceReader},
    limits::SEKIRO_FRAMES,
};

/// The tick interval while a session has pending timers.
const TICK: Duration = Duration::from_millis(500);
/// How long a device may take to read the last messages of a connection that is being closed.
pub(super) const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The maximum number of pongs queued for a device. The WebSocket library queues one for each ping,
/// and would do so without bound if the device does not read.
const UNREAD_PONGS: u32 = 1_024;

/// The message format of one kind of Sekiro device.
pub(super) trait Dialect: Copy + Send + 'static {
    /// The messages that the transport reads.
    type Inbound: Send + 'static;
    /// The messages that the transport writes.
    type Outbound: Send + 'static;
    /// The transport's error type.
    type Error: Display + Send;

    /// The number of bytes that [`Self::read`] processes for `message`.
    fn cost(message: &Self::Inbound) -> usize;

    /// Returns whether `message` is a ping, to which the transport queues a pong automatically.
    fn is_ping(_message: &Self::Inbound) -> bool {
        false
    }

    /// Returns the fault that caused a transport error, or `None` if the connection was merely
    /// lost.
    fn fault(error: &Self::Error) -> Option<Fault>;

    /// Decodes a message. Returns `None` if it is irrelevant to the session.
    fn read(self, message: Self::Inbound) -> Result<Option<FromDevice>, Fault>;

    /// Encodes a message.
    fn write(message: ToDevice) -> Self::Outbound;

    /// Returns a final message that reports `fault` to the device, if the protocol has one.
    fn closing(_fault: &Fault) -> Option<Self::Outbound> {
        None
    }
}

/// Why the node closes a device's connection.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub(super) enum Fault {
    /// A message exceeds the size limit.
    #[error("{0}")]
    TooLarge(String),
    /// The device violated the protocol or exceeded another limit.
    #[error("{0}")]
    Violation(String),
}

/// How a connection ended.
enum End {
    /// Logged as a warning, and reported to the device.
    Fault(Fault),
    /// Logged at debug level only.
    Routine(String),
}

impl End {
    fn of_error<D: Dialect>(error: &D::Error) -> Self {
        D::fault(error).map_or_else(|| Self::Routine(error.to_string()), Self::Fault)
    }
}

/// The node's side of a device's connection.
pub(super) struct NodeSide {
    pub(super) reader: DeviceReader,
    pub(super) frames: DeviceFrames,
    pub(super) view: RegistryView,
    pub(super) key: DeviceKey,
    pub(super) client: Client,
}

/// Runs the connection until either side closes it. Returns the transport, closed for writing.
pub(super) async fn carry<T, D>(
    transport: T,
    dialect: D,
    mut session: Box<Session>,
    node: NodeSide,
) -> Option<T>
where
    T: Stream<Item = Result<D::Inbound, D::Error>> + Sink<D::Outbound, Error = D::Error> + Unpin + Send,
    D: Dialect,
{
    let NodeSide { reader, mut frames, view, key, client } = node;
    let (to_node, requests) = mpsc::channel(SEKIRO_FRAMES);
    let requests =
        ReceiverStream::new(requests).map(|request| Ok::<_, Infallible>(IncomingFrame::from(request)));
    tokio::spawn(reader.read(requests));
    let (mut sink, mut messages) = transport.split();
    let (mut waiting, mut is_writing) = (VecDeque::new(), false);
    let (mut effects, mut next_tick) = (Effects::default(), Instant::now());
    let mut unread_pongs = 0;
    session.begin(&mut effects);
    let end = loop {
        for frame in effects.frames.drain(..) {
            // A failed send means that the node closed the connection, which also ends `frames`.
            let _ = to_node.send(frame).await;
        }
        is_writing |= !effects.messages.is_empty();
        waiting.extend(effects.messages.drain(..).map(D::write));
        match (effects.problem.take(), effects.ends) {
            (Some(problem), true) => break End::Fault(Fault::Violation(problem)),
            (None, true) => break End::Routine("the node asked the device to disconnect".to_owned()),
            (Some(problem), false) => {
                client.warn("rejected a Sekiro device's registration or reply", problem)
            }
            (None, false) => {}
        }
        tokio::select! {
            message = messages.next() => {
                let message = match message {
                    Some(Ok(message)) => message,
                    Some(Err(error)) => break End::of_error::<D>(&error),
                    None => break End::Routine("the device closed the connection".to_owned()),
                };
                if D::is_ping(&message) {
                    is_writing = true;
                    unread_pongs += 1;
                    if unread_pongs > UNREAD_PONGS {
                        let reason = format!("the device has left more than {UNREAD_PONGS} pongs unread");
                        break End::Fault(Fault::Violation(reason));
                    }
                }
                match offload::run(D::cost(&message), move || dialect.read(message)).await {
                    Ok(Some(message)) => {
                        let cost = session.message_cost(&message);
                        (session, effects) = step(session, cost, message, Session::message).await;
                    }
                    Ok(None) => {}
                    Err(fault) => break End::Fault(fault),
                }
            }
            // Backpressure: take no frames from the node while writes are pending, so that the node
            // can detect a device that has stopped reading.
            frame = frames.next(), if waiting.is_empty() => match frame {
                Some(Ok(frame)) => {
                    let frame = frame.into_message();
                    let cost = Session::frame_cost(&frame);
                    (session, effects) = step(session, cost, frame, Session::frame).await;
                }
                Some(Err(denied)) => break End::Fault(Fault::Violation(denied.to_string())),
                None => break End::Routine("the node closed the connection".to_owned()),
            },
            written = poll_fn(|cx| write(&mut sink, &mut waiting, cx)), if is_writing => match written {
                Ok(()) => (is_writing, unread_pongs) = (false, 0),
                Err(error) => break End::of_error::<D>(&error),
            },
            () = sleep_until(next_tick), if session.has_timers() => {
                let is_free = || view.device(&key).is_none_or(|device| device.session.is_none());
                next_tick = Instant::now() + TICK;
                session.tick(is_free, Instant::now(), &mut effects);
            }
        }
    };
    let closing = match end {
        End::Fault(fault) => {
            client.warn_closed(&fault);
            D::closing(&fault)
        }
        End::Routine(why) => {
            tracing::debug!(device = %key, why, "Sekiro device disconnected");
            None
        }
    };
    session.lost(&mut effects);
    for frame in effects.frames.drain(..) {
        let _ = to_node.send(frame).await;
    }
    drop(to_node);
    // Drain `frames` until the node has read the final results. Dropping it earlier would lose
    // them.
    while let Some(Ok(_)) = frames.next().await {}
    // Ignore errors: the device may already be gone.
    let _ = timeout(CLOSE_TIMEOUT, async {
        if let Some(closing) = closing {
            sink.send(closing).await?;
        }
        sink.close().await
    })
    .await;
    sink.reunite(messages).ok()
}

/// Passes `input` to the session. `cost` is the number of bytes to parse. If it is large, the work
/// runs on a blocking thread.
async fn step<I: Send + 'static>(
    mut session: Box<Session>,
    cost: usize,
    input: I,
    handle: fn(&mut Session, I, Instant, &mut Effects),
) -> (Box<Session>, Effects) {
    offload::run(cost, move || {
        let mut effects = Effects::default();
        handle(&mut session, input, Instant::now(), &mut effects);
        (session, effects)
    })
    .await
}

/// Writes and flushes the queued messages.
fn write<S: Sink<M> + Unpin, M>(
    sink: &mut S,
    waiting: &mut VecDeque<M>,
    cx: &mut Context<'_>,
) -> Poll<Result<(), S::Error>> {
    while !waiting.is_empty() {
        ready!(sink.poll_ready_unpin(cx))?;
        if let Some(message) = waiting.pop_front() {
            sink.start_send_unpin(message)?;
        }
    }
    sink.poll_flush_unpin(cx)
}
