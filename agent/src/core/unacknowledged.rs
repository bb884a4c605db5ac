//! The results that were sent on one connection, until its node acknowledges them.
//!
//! They do not expire, however long a slow link takes to deliver them. If the connection is lost,
//! they move to the replay buffer.

use std::collections::VecDeque;

use super::call_result::CallResult;
use crate::limits;

/// Results with their devices, oldest first. The oldest are evicted when a limit is exceeded.
#[derive(Debug, Default)]
pub(crate) struct Unacknowledged {
    results: VecDeque<(usize, CallResult)>,
    bytes: u64,
    /// How many of `results` precede the pending `AckRequest`.
    requested: usize,
}

impl Unacknowledged {
    pub(crate) fn is_empty(&self) -> bool {
        self.results.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &(usize, CallResult)> {
        self.results.iter()
    }

    pub(crate) fn push(&mut self, device: usize, result: CallResult) {
        if result.token.is_empty() {
            return;
        }
        self.bytes += result.body.len() as u64;
        self.results.push_back((device, result));
        while self.results.len() > limits::SENT_RESULTS || self.bytes > limits::SENT_BYTES {
            self.pop();
        }
    }

    /// Records that an `AckRequest` follows all results so far.
    pub(crate) fn request(&mut self) {
        self.requested = self.results.len();
    }

    /// Removes and returns the results that an `Ack` covers.
    pub(crate) fn acknowledge(&mut self) -> Vec<(usize, CallResult)> {
        (0..self.requested).filter_map(|_| self.pop()).collect()
    }

    /// Removes and returns the results of the devices that match `is_lost`.
    pub(crate) fn take(&mut self, is_lost: impl Fn(usize) -> bool) -> VecDeque<(usize, CallResult)> {
        self.requested = self.results.iter().take(self.requested).filter(|(of, _)| !is_lost(*of)).count();
        let lost;
        (lost, self.results) = self.results.drain(..).partition(|(of, _)| is_lost(*of));
        self.bytes = self.results.iter().map(|(_, result)| result.body.len() as u64).sum();
        lost
    }

    fn pop(&mut self) -> Option<(usize, CallResult)> {
        let (device, result) = self.results.pop_front()?;
        self.bytes -= result.body.len() as u64;
        self.requested = self.requested.saturating_sub(1);
        Some((device, result))
    }
}
