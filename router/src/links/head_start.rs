//! An allowance for sending large payloads before the receiver has granted flow control credit.
//!
//! While little payload data is in transit, waiting for credit would only add a round trip. A
//! payload counts against the allowance until it has been sent, dropped or granted credit.

use hashbrown::HashMap;

use crate::limits;

/// Tracks the payloads that one end of a link is sending without credit.
#[derive(Debug, Default)]
pub(super) struct HeadStart {
    bytes: u64,
    by_call: HashMap<u64, u64>,
}

impl HeadStart {
    /// Tries to reserve `rest` bytes for the remaining payload of a call or reply. Returns `true`
    /// if they may be sent without waiting for credit.
    pub(super) fn take(&mut self, call_id: u64, rest: u64) -> bool {
        let is_full = self.by_call.len() >= limits::LINK_HEAD_STARTS;
        // Also refuse a call ID that already has a reservation. A peer may reuse an ID while the
        // reply to the previous call is still being sent.
        if is_full || self.bytes + rest > limits::LINK_HEAD_START_BYTES || self.by_call.contains_key(&call_id)
        {
            return false;
        }
        self.by_call.insert(call_id, rest);
        self.bytes += rest;
        true
    }

    /// Releases the reservation for `call_id`, if there is one.
    pub(super) fn end(&mut self, call_id: u64) {
        if !self.by_call.is_empty()
            && let Some(rest) = self.by_call.remove(&call_id)
        {
            self.bytes -= rest;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn payloads_sent_without_credit_stay_within_limits() {
        let mut ahead = HeadStart::default();
        assert!(ahead.take(1, limits::LINK_HEAD_START_BYTES));
        assert!(!ahead.take(2, 1));
        ahead.end(2);
        assert!(!ahead.take(2, 1), "ending a call without a head start should free nothing");
        ahead.end(1);
        assert!(
            !ahead.take(2, limits::LINK_HEAD_START_BYTES + 1),
            "payload above the limit should wait for credit"
        );
        for call_id in 0..limits::LINK_HEAD_STARTS as u64 {
            assert!(ahead.take(call_id, 1));
        }
        assert!(!ahead.take(u64::MAX, 1));
    }
}
