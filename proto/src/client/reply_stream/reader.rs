//! The background task of a stream. It reads the parts, keeps the stream open, and closes it.

use std::collections::VecDeque;

use bytes::Bytes;
use rollcall_session::stream::{Operation, Read, Status, StreamKind};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};

use super::{
    pace::Pace,
    requests::{Completed, InFlight, Requests, unexpected_reply},
};
use crate::client::{
    CallError,
    limits::{CLOSE_TIMEOUT, KEEP_INTERVAL, PART_TIMEOUT},
};

/// A piece, or how the stream ended. The end is explicit, so that a task that is dropped cannot make
/// a stream look complete.
pub(super) type Item = Result<Option<Bytes>, CallError>;

/// Starts the task. Returns its items, and a sender that closes the stream when it is used or when
/// all its clones are dropped.
pub(super) fn spawn(requests: Requests, kind: StreamKind) -> (mpsc::Receiver<Item>, mpsc::Sender<()>) {
    let (items, receiver) = mpsc::channel(1);
    let (close, mut closing) = mpsc::channel(1);
    tokio::spawn(async move {
        let reading = async {
            let end = tokio::select! {
                end = read(&requests, &items) => end,
                // After a failure, output may remain, and the last read reports the cause.
                end = async { loop { keep_open(&requests).await } } => end,
            };
            if kind == StreamKind::Tunnel && end.is_ok() {
                // The other direction stays open.
                drop(tokio::join!(items.send(Ok(None)), keep_open(&requests)));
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
async fn read(requests: &Requests, items: &mpsc::Sender<Item>) -> Result<(), CallError> {
    let mut pace = Pace::default();
    // The reads of the parts from `received` on, each with the size that it allows.
    let mut reads: VecDeque<(InFlight, usize)> = VecDeque::new();
    let mut received = 0;
    loop {
        while reads.len() < pace.parts() {
            let read = Read { part: received + reads.len() as u64, received, max_bytes: pace.part_bytes() };
            let requests = requests.clone();
            let request =
                async move { requests.send(Operation::Read(read), Bytes::new(), PART_TIMEOUT).await };
            reads.push_back((InFlight::spawn(request), read.max_bytes));
        }
        let Some((mut next, allowed)) = reads.pop_front() else { continue };
        let Completed { status, payload, elapsed } = next.result().await?;
        match status {
            Status::Data | Status::Last => pace.completed(payload.len(), allowed, elapsed),
            // The other reads are about to end in the same way.
            Status::Wait => {
                pace.idle();
                reads.clear();
                continue;
            }
            Status::More(..) | Status::Done | Status::Gone => return Err(unexpected_reply()),
        }
        received += 1;
        let is_unread = !payload.is_empty() && items.send(Ok(Some(payload))).await.is_err();
        if is_unread || status == Status::Last {
            return Ok(());
        }
    }
}

/// Keeps the stream from expiring while its consumer is stalled. Returns if the stream was cut, or
/// if a tunnel's handler has failed.
async fn keep_open(requests: &Requests) {
    loop {
        sleep(KEEP_INTERVAL).await;
        if requests.send(Operation::Keep, Bytes::new(), KEEP_INTERVAL).await.is_err() {
            return;
        }
    }
}
