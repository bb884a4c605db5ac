//! The sending direction of a tunnel.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use rollcall_session::stream::{Operation, Status};
use tokio::sync::mpsc;

use super::{
    pace::Pace,
    recovery::{Recovery, Turn},
    requests::{Completed, InFlight, Requests, cut, unexpected_reply},
};
use crate::{
    api::Reason,
    client::{
        CallError,
        limits::{PART_TIMEOUT, PARTS_IN_FLIGHT},
    },
};

/// Sends bytes through a tunnel, created by [`Client::tunnel`](crate::client::Client::tunnel).
///
/// Call [`Self::finish`] after the last write. If the tunnel is closed without that, the device
/// resets its TCP connection.
#[derive(Debug)]
pub struct TunnelWriter {
    requests: Requests,
    /// The largest part that the device accepts.
    max_bytes: usize,
    pace: Pace,
    next_part: u64,
    /// The unconfirmed writes in order, each with its size and the size that it could have had.
    writes: VecDeque<(InFlight, usize, usize)>,
    /// The merged input of [`Self::feed`] that waits for a confirmation. Empty while there is capacity.
    queued: VecDeque<BytesMut>,
    recovery: Recovery,
    error: Option<CallError>,
    /// Keeps the stream open, and is closed when the stream's task ends.
    task: Option<mpsc::Sender<()>>,
}

impl TunnelWriter {
    pub(super) fn new(requests: Requests, max_bytes: usize, close: Option<mpsc::Sender<()>>) -> Self {
        Self {
            requests,
            max_bytes: max_bytes.max(1),
            pace: Pace::default(),
            next_part: 0,
            writes: VecDeque::new(),
            queued: VecDeque::new(),
            recovery: Recovery::default(),
            error: None,
            task: close,
        }
    }

    /// Starts to send `bytes`, first waiting while too much is unconfirmed.
    ///
    /// # Errors
    ///
    /// Fails if an earlier write has failed. Further calls return the same error.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a prefix of `bytes` may still be sent.
    pub async fn write(&mut self, mut bytes: Bytes) -> Result<(), CallError> {
        while !bytes.is_empty() {
            self.wait_for_capacity().await?;
            let allowed = self.part_bytes();
            self.start(bytes.split_to(bytes.len().min(allowed)), allowed);
        }
        Ok(())
    }

    /// Like [`Self::write`], but merges pieces while too much is unconfirmed. Only a few writes can be in
    /// flight, so many small ones would leave the path to a distant device mostly idle.
    ///
    /// Merged bytes are sent only while a method of this writer is running. Await [`Self::failed`] while
    /// there is nothing to write.
    ///
    /// # Errors
    ///
    /// Fails if an earlier write has failed. Further calls return the same error.
    ///
    /// # Cancel safety
    ///
    /// If the future is dropped, a prefix of `bytes` may still be sent.
    pub async fn feed(&mut self, mut bytes: Bytes) -> Result<(), CallError> {
        self.error.clone().map_or(Ok(()), Err)?;
        while !bytes.is_empty() {
            let allowed = self.part_bytes();
            if self.is_oldest_finished()
                || self.queued.iter().map(BytesMut::len).sum::<usize>() >= self.pace.window()
            {
                self.confirm_oldest().await?;
            } else if self.has_capacity() {
                self.start(bytes.split_to(bytes.len().min(allowed)), allowed);
            } else if let Some(last) = self.queued.back_mut().filter(|last| last.len() < allowed) {
                last.extend_from_slice(&bytes.split_to(bytes.len().min(allowed - last.len())));
            } else {
                self.queued.push_back(BytesMut::new());
            }
        }
        Ok(())
    }

    /// Ends the input, and waits until the device has written all of it. The tunnel's other
    /// direction stays open.
    ///
    /// # Errors
    ///
    /// Fails if any bytes may not have been written.
    pub async fn finish(mut self) -> Result<(), CallError> {
        self.wait_for_capacity().await?;
        self.start(Bytes::new(), self.max_bytes);
        self.flush().await
    }

    /// Waits until the device has written all bytes so far.
    ///
    /// # Errors
    ///
    /// Fails if any bytes may not have been written.
    pub async fn flush(&mut self) -> Result<(), CallError> {
        self.error.clone().map_or(Ok(()), Err)?;
        while !self.writes.is_empty() {
            self.confirm_oldest().await?;
        }
        Ok(())
    }

    /// Waits until a write has failed or the tunnel was cut, for use while there is nothing to write.
    ///
    /// # Cancel safety
    ///
    /// Nothing is lost if the future is dropped.
    pub async fn failed(&mut self) -> CallError {
        while !self.writes.is_empty() && self.confirm_oldest().await.is_ok() {}
        if let Some(task) = self.task.as_ref().filter(|_| self.error.is_none()) {
            task.closed().await;
        }
        let cause =
            || self.requests.first_error().unwrap_or_else(|| cut(Reason::DeviceLost, "the tunnel was cut"));
        self.error.get_or_insert_with(cause).clone()
    }

    async fn wait_for_capacity(&mut self) -> Result<(), CallError> {
        self.error.clone().map_or(Ok(()), Err)?;
        while self.is_oldest_finished() || !self.has_capacity() {
            self.confirm_oldest().await?;
        }
        Ok(())
    }

    fn is_oldest_finished(&self) -> bool {
        self.writes.front().is_some_and(|(oldest, ..)| oldest.is_finished())
    }

    fn has_capacity(&self) -> bool {
        let bytes: usize = self.writes.iter().map(|(_, bytes, _)| bytes).sum();
        self.writes.len() < PARTS_IN_FLIGHT && bytes < self.pace.window()
    }

    fn part_bytes(&self) -> usize {
        self.pace.part_bytes().min(self.max_bytes)
    }

    async fn confirm_oldest(&mut self) -> Result<(), CallError> {
        let Some((oldest, bytes, allowed)) = self.writes.front_mut() else { return Ok(()) };
        match oldest.result().await {
            Ok(completed) => {
                self.pace.completed(*bytes, *allowed, &completed);
                self.writes.pop_front();
                self.start_queued();
                Ok(())
            }
            Err(error) => {
                self.writes.clear();
                self.queued.clear();
                Err(self.error.insert(error).clone())
            }
        }
    }

    fn start_queued(&mut self) {
        while self.has_capacity()
            && let Some(mut merged) = self.queued.pop_front()
        {
            // The allowed size may have shrunk since the bytes were merged.
            let allowed = self.part_bytes();
            self.start(merged.split_to(merged.len().min(allowed)).freeze(), allowed);
            if !merged.is_empty() {
                self.queued.push_front(merged);
            }
        }
    }

    fn start(&mut self, part: Bytes, allowed: usize) {
        let bytes = part.len();
        let request = write(self.requests.clone(), self.recovery.turn(self.next_part), self.next_part, part);
        self.writes.push_back((InFlight::spawn(request), bytes, allowed));
        self.next_part += 1;
    }
}

/// Sends one part, and waits until the device has written it.
async fn write(requests: Requests, turn: Turn, number: u64, mut part: Bytes) -> Result<Completed, CallError> {
    let (mut waited, mut was_repeated) = (std::time::Duration::ZERO, false);
    loop {
        // After `wait`, the device has stored the part, so the repeats omit it.
        let part = std::mem::take(&mut part);
        let completed = requests.send_in_turn(&turn, Operation::Write(number), part, PART_TIMEOUT).await?;
        was_repeated |= completed.was_repeated;
        waited += completed.elapsed;
        match completed.status {
            Status::Done => return Ok(Completed { elapsed: waited, was_repeated, ..completed }),
            Status::Wait => {}
            Status::More(..) | Status::Data | Status::Last | Status::Gone => return Err(unexpected_reply()),
        }
    }
}
