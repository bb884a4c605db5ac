//! Results retained for replay after a reconnect, bounded by count, size and age.
//!
//! The buffer also holds acknowledged results, under tighter limits, because their node may fail
//! before it forwards them.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;

use super::{call_result::CallResult, token::Token};
use crate::limits;

#[derive(Debug)]
struct Entry {
    device: usize,
    until: Duration,
    progress: Progress,
    result: CallResult,
}

/// How far a result is known to have travelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Progress {
    Unsent,
    Acknowledged,
}

impl Entry {
    fn is_sent(&self) -> bool {
        self.progress == Progress::Acknowledged
    }

    fn bytes(&self) -> u64 {
        self.result.body.len() as u64
    }
}

/// Which of a device's results to replay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Replay<'a> {
    /// Those with one of these tokens.
    Requested(&'a [Bytes]),
    /// Those that have not been sent, or whose connection was lost before their acknowledgement.
    Unsent,
}

/// The results of all devices, oldest first. The oldest are evicted when a limit is exceeded.
#[derive(Debug, Default)]
pub(crate) struct ReplayBuffer {
    entries: VecDeque<Entry>,
    bytes: u64,
    sent: usize,
    sent_bytes: u64,
    /// The number of unsent results evicted because the buffer was full.
    given_up: u64,
}

impl ReplayBuffer {
    /// Stores a result that could not be sent.
    pub(crate) fn unsent(&mut self, device: usize, result: CallResult, now: Duration) {
        self.push(Entry { device, until: now + limits::REPLAY_FOR, progress: Progress::Unsent, result });
    }

    /// Stores an acknowledged result until `until`, in case another node asks for it.
    pub(crate) fn acknowledged(&mut self, device: usize, result: CallResult, until: Duration) {
        self.push(Entry { device, until, progress: Progress::Acknowledged, result });
        while (self.sent > limits::SENT_RESULTS || self.sent_bytes > limits::SENT_BYTES)
            && let Some(oldest) = self.entries.iter().position(Entry::is_sent)
        {
            self.remove(oldest);
        }
    }

    /// Returns the number of unsent results that have been evicted.
    pub(crate) fn given_up(&self) -> u64 {
        self.given_up
    }

    /// Removes expired results.
    pub(crate) fn expire(&mut self, now: Duration) {
        while let Some(old) = self.entries.iter().position(|entry| entry.until <= now) {
            self.remove(old);
        }
    }

    /// Returns whether `device` has a result that is waiting for a connection.
    pub(crate) fn has_unsent(&self, device: usize) -> bool {
        self.entries.iter().any(|entry| entry.device == device && !entry.is_sent())
    }

    /// Returns the tokens of a device's buffered results.
    pub(crate) fn tokens(&self, device: usize) -> impl Iterator<Item = &Token> {
        self.entries.iter().filter(move |entry| entry.device == device).map(|entry| &entry.result.token)
    }

    /// Removes and returns a device's results for replay.
    pub(crate) fn take(&mut self, device: usize, which: Replay<'_>) -> Vec<CallResult> {
        let is_chosen = |entry: &Entry| {
            entry.device == device
                && match which {
                    Replay::Requested(tokens) => {
                        tokens.iter().any(|token| token[..] == entry.result.token[..])
                    }
                    Replay::Unsent => !entry.is_sent(),
                }
        };
        let chosen: VecDeque<Entry>;
        (chosen, self.entries) = self.entries.drain(..).partition(is_chosen);
        chosen.iter().for_each(|entry| self.uncount(entry));
        chosen.into_iter().map(|entry| entry.result).collect()
    }

    fn push(&mut self, mut entry: Entry) {
        if entry.result.token.is_empty() {
            return;
        }
        // Tags are only valid on the original connection.
        entry.result.tag = 0;
        let bytes = entry.bytes();
        self.bytes += bytes;
        self.sent += usize::from(entry.is_sent());
        self.sent_bytes += if entry.is_sent() { bytes } else { 0 };
        self.entries.push_back(entry);
        while self.entries.len() > limits::REPLAY_RESULTS || self.bytes > limits::REPLAY_BYTES {
            self.given_up += u64::from(self.entries.front().is_some_and(|oldest| !oldest.is_sent()));
            self.remove(0);
        }
    }

    fn remove(&mut self, index: usize) {
        if let Some(entry) = self.entries.remove(index) {
            self.uncount(&entry);
        }
    }

    fn uncount(&mut self, entry: &Entry) {
        let bytes = entry.bytes();
        self.bytes -= bytes;
        self.sent -= usize::from(entry.is_sent());
        self.sent_bytes -= if entry.is_sent() { bytes } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::core::call_result::ResultEncoder;

    fn result(token: u64, bytes: usize) -> CallResult {
        let body = ResultEncoder::default().reply(vec![0; bytes].into());
        CallResult { tag: 1, token: Token::from(&token.to_be_bytes()[..]), epoch: 1, body }
    }

    #[test]
    fn result_is_replayed_to_its_device_until_expiry() {
        let mut kept = ReplayBuffer::default();
        kept.unsent(0, result(1, 3), Duration::ZERO);
        kept.acknowledged(1, result(2, 3), Duration::from_secs(15));
        assert_eq!(kept.tokens(0).count(), 1);
        let replayed = kept.take(0, Replay::Unsent);
        kept.acknowledged(0, replayed[0].clone(), Duration::from_secs(16));
        assert_eq!(replayed.iter().map(|result| result.tag).collect::<Vec<_>>(), [0]);
        kept.expire(Duration::from_secs(15));
        assert_eq!((kept.tokens(0).count(), kept.tokens(1).count()), (1, 0));
        kept.expire(Duration::from_secs(16));
        assert_eq!(kept.tokens(0).count(), 0);
        assert_eq!((kept.bytes, kept.sent, kept.sent_bytes), (0, 0, 0));
    }

    #[test]
    fn result_without_token_is_not_stored() {
        let mut kept = ReplayBuffer::default();
        kept.unsent(0, CallResult { token: Token::default(), ..result(1, 3) }, Duration::ZERO);
        assert_eq!(kept.tokens(0).count(), 0);
    }

    proptest! {
        #[test]
        fn count_and_byte_limits_always_hold(steps in prop::collection::vec((any::<bool>(), 0usize..200_000), 0..600)) {
            let mut kept = ReplayBuffer::default();
            for (token, (sent, bytes)) in steps.into_iter().enumerate() {
                let (result, now) = (result(token as u64, bytes), Duration::from_millis(token as u64));
                if sent { kept.acknowledged(0, result, now) } else { kept.unsent(0, result, now) }
                prop_assert!(kept.sent <= limits::SENT_RESULTS && kept.entries.len() <= limits::REPLAY_RESULTS);
                prop_assert!(kept.bytes <= limits::REPLAY_BYTES && kept.sent_bytes <= limits::SENT_BYTES);
                let sent = kept.entries.iter().filter(|entry| entry.is_sent());
                prop_assert_eq!(kept.sent_bytes, sent.map(Entry::bytes).sum::<u64>());
                prop_assert_eq!(kept.bytes, kept.entries.iter().map(Entry::bytes).sum::<u64>());
            }
        }
    }
}
