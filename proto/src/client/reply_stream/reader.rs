//! The background task of a stream. It reads the parts, keeps the stream open, and closes it.

use std::{
    collections::VecDeque,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
};

use bytes::Bytes;
use rollcall_session::stream::{Operation, Read, Status, StreamKind};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    pace::Pace,
    recovery::Recovery,
    requests::{Completed, InFlight, Requests, Watched, unexpected_reply},
};
use crate::client::{
    CallError,
    limits::{CLOSE_TIMEOUT, KEEP_INTERVAL, KEEP_TIMEOUT, PART_TIMEOUT},
};

/// The number of consecutive reads without output after which a stream counts as idle. The first output
/// after that takes an extra round trip.
const WAITS_UNTIL_IDLE: u32 = 3;

/// A piece, or how the stream ended. The end is explicit, so that a task that is dropped cannot make
/// a stream look complete.
pub(super) type Item = Result<Option<Bytes>, CallError>;

/// Starts the task. Returns its items, and a sender that closes the stream when it is used or when
/// all its clones are dropped.
pub(super) fn spawn(requests: Requests, kind: StreamKind) -> (mpsc::Receiver<Item>, mpsc::Sender<()>) {
    let (items, receiver) = mpsc::channel(1);
    let (close, mut closing) = mpsc::channel(1);
    tokio::spawn(async move {
        let is_watching = AtomicBool::new(false);
        let reading = async {
            let end = tokio::select! {
                end = read(&requests, kind, &is_watching, &items) => end,
                // After a failure, output may remain, and the last read reports the cause.
                end = async { loop { keep_open(&requests, &is_watching).await } } => end,
            };
            if kind == StreamKind::Tunnel && end.is_ok() {
                // The other direction stays open.
                drop(tokio::join!(items.send(Ok(None)), keep_open(&requests, &is_watching)));
            }
            end
        };
        let end = tokio::select! {
            end = reading => Some(end),
            _ = closing.recv() => None,
        };
        // Close before reporting the end, so that the device has capacity for the caller's next call.
        drop(timeout(CLOSE_TIMEOUT, requests.send(Operation::Close, Bytes::new(), CLOSE_TIMEOUT)).await);
        drop(closing);
        if let Some(end) = end {
            drop(items.send(end.map(|()| None)).await);
        }
    });
    (receiver, close)
}

/// Passes the stream's parts to `items` until the last one, or until the receiver is dropped.
async fn read(
    requests: &Requests,
    kind: StreamKind,
    is_watching: &AtomicBool,
    items: &mpsc::Sender<Item>,
) -> Result<(), CallError> {
    let mut pace = Pace::default();
    // The reads of the parts from `received` on, each with the size that it allows.
    let mut reads: VecDeque<(InFlight, usize)> = VecDeque::new();
    let recovery = Recovery::default();
    let mut received = 0;
    // The number of consecutive reads that found no output.
    let mut waits = 0;
    let mut may_watch = kind == StreamKind::Tunnel;
    loop {
        // One read is enough to notice the end of a long pause.
        let is_idle = waits >= WAITS_UNTIL_IDLE;
        while reads.is_empty()
            || !is_idle && pace.has_capacity(reads.len(), reads.iter().map(|(_, bytes)| bytes).sum())
        {
            let read = Read { part: received + reads.len() as u64, received, max_bytes: pace.part_bytes() };
            let (requests, turn) = (requests.clone(), recovery.turn(read.part));
            let request = async move {
                requests.send_in_turn(&turn, Operation::Read(read), Bytes::new(), PART_TIMEOUT).await
            };
            reads.push_back((InFlight::spawn(request), read.max_bytes));
        }
        let Some((mut next, allowed)) = reads.pop_front() else { continue };
        let completed = next.result().await?;
        match completed.status {
            Status::Data | Status::Last => pace.completed(completed.payload.len(), allowed, &completed),
            // The other reads are about to end in the same way.
            Status::Wait => {
                pace.restart();
                reads.clear();
                waits = WAITS_UNTIL_IDLE.min(waits + 1);
                if may_watch && waits == WAITS_UNTIL_IDLE {
                    may_watch = watch(requests, is_watching).await != Watched::Unsupported;
                }
                continue;
            }
            Status::More(..) | Status::Done | Status::Gone => return Err(unexpected_reply()),
        }
        (received, waits) = (received + 1, 0);
        let Completed { status, payload, .. } = completed;
        let is_unread = !payload.is_empty() && items.send(Ok(Some(payload))).await.is_err();
        if is_unread || status == Status::Last {
            return Ok(());
        }
    }
}

/// Waits until an idle tunnel has output, with a request only every few minutes.
async fn watch(requests: &Requests, is_watching: &AtomicBool) -> Watched {
    is_watching.store(true, Relaxed);
    let mut watched = Watched::StillIdle;
    while watched == Watched::StillIdle {
        watched = requests.watch().await;
    }
    is_watching.store(false, Relaxed);
    watched
}

/// Keeps the stream from expiring while its consumer is stalled or a part is slow. Returns if the
/// stream was cut, or if a tunnel's handler has failed.
async fn keep_open(requests: &Requests, is_watching: &AtomicBool) {
    loop {
        sleep(KEEP_INTERVAL).await;
        if !is_watching.load(Relaxed)
            && requests.send(Operation::Keep, Bytes::new(), KEEP_TIMEOUT).await.is_err()
        {
            return;
        }
    }
}
