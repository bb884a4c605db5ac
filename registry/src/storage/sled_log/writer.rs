//! The log's writer thread, which implements group commit: it takes all queued requests, writes
//! them, syncs once, and completes them in order.

use std::{
    ops::ControlFlow,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError},
    },
    time::{Duration, Instant},
};

use super::{
    disk::Disk,
    request::{Reply, Request, Write},
    shared::Shared,
};
use crate::{limits, storage::StorageError};

pub(super) struct Writer {
    disk: Disk,
    requests: Receiver<Request>,
    shared: Arc<Shared>,
    watermark_synced: Instant,
    close_reply: Option<CloseReply>,
}

/// The result of a close request, which is held back until the log's files are closed.
pub(super) struct CloseReply {
    done: Reply,
    result: Result<(), StorageError>,
}

impl CloseReply {
    pub(super) fn send(self) {
        // The caller may have stopped waiting.
        let _ = self.done.send(self.result);
    }
}

impl Writer {
    pub(super) fn new(disk: Disk, requests: Receiver<Request>, shared: Arc<Shared>) -> Self {
        Self { disk, requests, shared, watermark_synced: Instant::now(), close_reply: None }
    }

    /// Runs until the store is closed or all of its handles are dropped.
    pub(super) fn run(mut self) -> Option<CloseReply> {
        while self.write_next().is_continue() {}
        let late = self.requests.try_iter().collect();
        self.complete(late, &Err(StorageError::Closed));
        self.close_reply
    }

    fn write_next(&mut self) -> ControlFlow<()> {
        let (requests, next) = self.gather();
        if requests.is_empty() && self.shared.fault.check().is_err() {
            return next;
        }
        let written = match self.shared.fault.check() {
            Err(poisoned) => Err(poisoned),
            Ok(()) => self.write(&requests).map_err(|error| self.shared.fault.set(error)),
        };
        self.complete(requests, &written);
        next
    }

    /// Takes the queued requests, up to about [`limits::LOG_FLUSH_BYTES`]. Waits up to a second for
    /// the first one, unless purged chunks remain to be deleted. Returns `Break` if the writer must
    /// exit after these requests.
    fn gather(&self) -> (Vec<Request>, ControlFlow<()>) {
        let (keep_running, end) = (ControlFlow::Continue(()), ControlFlow::Break(()));
        let has_work = self.disk.is_sweeping() && self.shared.fault.check().is_ok();
        let timeout = if has_work { Duration::ZERO } else { limits::LOG_MARK_INTERVAL };
        let first = match self.requests.recv_timeout(timeout) {
            Ok(first) => first,
            Err(RecvTimeoutError::Timeout) => return (Vec::new(), keep_running),
            Err(RecvTimeoutError::Disconnected) => return (Vec::new(), end),
        };
        let mut bytes = first.write.entry_bytes();
        let mut requests = vec![first];
        loop {
            if matches!(requests.last().map(|request| &request.write), Some(Write::Close { .. })) {
                return (requests, end);
            }
            match self.requests.try_recv() {
                Ok(request) if bytes < limits::LOG_FLUSH_BYTES => {
                    bytes += request.write.entry_bytes();
                    requests.push(request);
                }
                Ok(request) => {
                    requests.push(request);
                    return (requests, keep_running);
                }
                Err(_) => return (requests, keep_running),
            }
        }
    }

    /// Writes the requests and makes them durable. sled may panic on corrupt data, which is treated
    /// like any other failure.
    fn write(&mut self, requests: &[Request]) -> Result<(), StorageError> {
        *self.shared.writing_since.lock() = Some(Instant::now());
        let written = catch_unwind(AssertUnwindSafe(|| self.write_or_panic(requests)))
            .unwrap_or_else(|_| Err(StorageError::Engine("it panicked (see stderr for details)".to_owned())));
        *self.shared.writing_since.lock() = None;
        written
    }

    fn write_or_panic(&mut self, requests: &[Request]) -> Result<(), StorageError> {
        for request in requests {
            match &request.write {
                Write::Append { entries, .. } => self.disk.append(entries)?,
                Write::Vote { vote, .. } => self.disk.set_vote(*vote),
                Write::TruncateAfter { last, .. } => self.disk.truncate_after(*last)?,
                Write::Purge { upto } => self.disk.purge(*upto)?,
                Write::Close { .. } => {}
            }
        }
        if let Some(committed) = self.shared.committed.lock().take_unwritten() {
            self.disk.set_committed(committed);
        }
        self.disk.sweep()?;
        self.disk.sync()?;
        let is_idle = match requests.last().map(|request| &request.write) {
            Some(write) => matches!(write, Write::Close { .. }),
            None => !self.disk.is_sweeping(),
        };
        if self.disk.watermark.is_unsynced()
            && (is_idle || self.watermark_synced.elapsed() >= limits::LOG_MARK_INTERVAL)
        {
            self.disk.watermark.sync()?;
            self.watermark_synced = Instant::now();
        }
        Ok(())
    }

    /// Reports the result to each request in order. Dropping a request releases its permit.
    fn complete(&mut self, requests: Vec<Request>, written: &Result<(), StorageError>) {
        if written.is_ok() {
            self.publish(&requests);
        }
        for request in requests {
            match request.write {
                Write::Append { done, .. } => done(written.clone()),
                Write::Vote { done, .. } | Write::TruncateAfter { done, .. } => {
                    // The caller may have stopped waiting.
                    let _ = done.send(written.clone());
                }
                Write::Purge { .. } => {}
                Write::Close { done } if self.close_reply.is_none() => {
                    self.close_reply = Some(CloseReply { done, result: written.clone() });
                }
                Write::Close { done } => drop(done.send(written.clone())),
            }
        }
    }

    /// Publishes the new vote to readers, and drops the synced entries from the window.
    fn publish(&self, requests: &[Request]) {
        for request in requests {
            match &request.write {
                Write::Append { number, .. } => self.shared.window.write().synced(*number),
                Write::Vote { vote, .. } => *self.shared.vote.write() = Some(*vote),
                Write::TruncateAfter { .. } | Write::Purge { .. } | Write::Close { .. } => {}
            }
        }
    }
}
