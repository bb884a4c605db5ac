//! The tokens of recently executed calls.
//!
//! A reconnecting device lists them in its `Attach`, because the node concludes that an unlisted
//! call was never executed.

use std::{collections::VecDeque, time::Duration};

use super::token::Token;
use crate::limits;

/// The device, token and expiry time of each recently executed call, oldest first.
#[derive(Debug, Default)]
pub(crate) struct EndedCalls {
    calls: VecDeque<(usize, Token, Duration)>,
    /// The latest expiry time of any evicted entry.
    incomplete_until: Duration,
}

impl EndedCalls {
    /// Records an executed call whose caller waits until `until` at the latest. If the list is
    /// full, evicts the oldest entry; [`Self::is_complete`] is then false until that entry would
    /// have expired.
    pub(crate) fn add(&mut self, device: usize, token: Token, until: Duration) {
        if token.is_empty() {
            return;
        }
        self.calls.push_back((device, token, until));
        if self.calls.len() > limits::ENDED_CALLS
            && let Some((_, _, until)) = self.calls.pop_front()
        {
            self.incomplete_until = self.incomplete_until.max(until);
        }
    }

    /// Removes expired entries.
    pub(crate) fn expire(&mut self, now: Duration) {
        while self.calls.front().is_some_and(|(_, _, until)| *until <= now) {
            self.calls.pop_front();
        }
    }

    /// Returns whether the list contains every call whose caller may still be waiting.
    pub(crate) fn is_complete(&self, now: Duration) -> bool {
        self.incomplete_until <= now
    }

    pub(crate) fn tokens(&self, device: usize) -> impl Iterator<Item = &Token> {
        self.calls.iter().filter(move |(owner, _, _)| *owner == device).map(|(_, token, _)| token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn eviction_marks_list_incomplete_until_expiry() {
        let mut past = EndedCalls::default();
        let second = Duration::from_secs;
        for call in 0..=limits::ENDED_CALLS {
            assert!(past.is_complete(second(0)));
            past.add(call % 2, Token::from(&call.to_be_bytes()[..]), second(30));
        }
        assert!(!past.is_complete(second(29)) && past.is_complete(second(30)));
        assert_eq!(past.tokens(0).count() + past.tokens(1).count(), limits::ENDED_CALLS);
        past.expire(second(30));
        assert_eq!(past.tokens(1).count(), 0);
    }

    #[test]
    fn call_without_token_is_not_recorded() {
        let mut past = EndedCalls::default();
        past.add(0, Token::default(), Duration::MAX);
        assert_eq!(past.tokens(0).count(), 0);
    }
}
