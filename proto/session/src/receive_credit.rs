//! Receive-side flow control, which bounds the memory held by partially received payloads.
//!
//! Payloads are admitted in the order in which they began, and each receives credit for its whole
//! remainder or waits. Every admitted payload can therefore complete. Granting credit in small
//! pieces could fill the budget with partial payloads that all wait for each other.

use std::{collections::VecDeque, hash::Hash};

use hashbrown::HashMap;

use crate::Flow;

/// The credit accounting of one receiver. `K` identifies a payload.
#[derive(Debug)]
pub struct ReceiveCredit<K> {
    limit: u64,
    /// `None` while no payload is arriving, which is the usual case. This keeps idle connections
    /// small.
    arriving: Option<Box<Arriving<K>>>,
}

#[derive(Debug)]
struct Arriving<K> {
    /// The sum of the values in `admitted`.
    taken: u64,
    /// The admitted payloads, and the bytes reserved for each.
    admitted: HashMap<K, u64>,
    waiting: VecDeque<(K, u64)>,
    /// Credit that has been granted but not yet sent.
    unsent_credit: VecDeque<(K, u64)>,
}

/// A sender without flow control exceeded the limit on partially received payloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Full;

impl<K: Copy + Eq + Hash> ReceiveCredit<K> {
    /// Creates a receiver that admits payloads with up to `limit` outstanding bytes in total. A
    /// larger payload is admitted only while no other payload is admitted.
    pub fn new(limit: u64) -> Self {
        Self { limit, arriving: None }
    }

    /// Registers a payload whose first part has arrived, with `missing` bytes to come. With flow
    /// control, [`Self::next_credit`] returns its credit once it is admitted, in FIFO order.
    ///
    /// # Errors
    ///
    /// Returns [`Full`] if the sender does not use flow control and the payload does not fit. The
    /// caller must discard the payload.
    pub fn begin(&mut self, key: K, missing: u64, flow: Flow) -> Result<(), Full> {
        let limit = self.limit;
        let arriving = self.arriving.get_or_insert_default();
        match flow {
            Flow::Free if arriving.fits(missing, limit) => arriving.admit(key, missing),
            Flow::Free => {
                self.free_if_empty();
                return Err(Full);
            }
            Flow::OnCredit => {
                arriving.waiting.push_back((key, missing));
                arriving.admit_waiting(limit);
            }
        }
        Ok(())
    }

    /// Releases a payload that is complete or was abandoned, and admits waiting ones.
    pub fn end(&mut self, key: K) {
        let limit = self.limit;
        let Some(arriving) = &mut self.arriving else { return };
        match arriving.admitted.remove(&key) {
            // Keep any granted credit in `unsent_credit`, because the sender is still waiting for
            // it. The chunks that it then sends are discarded.
            Some(bytes) => arriving.taken -= bytes,
            None => arriving.waiting.retain(|(waiting, _)| *waiting != key),
        }
        arriving.admit_waiting(limit);
        self.free_if_empty();
    }

    /// Immediately grants credit for a payload that will be discarded as it arrives. Without
    /// credit, the sender would keep the payload queued forever. Has no effect on a payload that
    /// was passed to [`Self::begin`].
    pub fn grant_for_discard(&mut self, key: K, missing: u64) {
        if missing == 0 {
            return;
        }
        let arriving = self.arriving.get_or_insert_default();
        if !arriving.admitted.contains_key(&key)
            && !arriving.waiting.iter().any(|(waiting, _)| *waiting == key)
        {
            arriving.unsent_credit.push_back((key, missing));
        }
    }

    /// Returns the next credit to send. After calling any other method, call this until it returns
    /// `None`.
    pub fn next_credit(&mut self) -> Option<(K, u64)> {
        let next = self.arriving.as_mut()?.unsent_credit.pop_front();
        if next.is_none() {
            self.free_if_empty();
        }
        next
    }

    /// Frees the state once it is empty. If no payload is admitted, none can be waiting either.
    fn free_if_empty(&mut self) {
        self.arriving.take_if(|arriving| arriving.admitted.is_empty() && arriving.unsent_credit.is_empty());
    }
}

impl<K> Default for Arriving<K> {
    fn default() -> Self {
        Self { taken: 0, admitted: HashMap::new(), waiting: VecDeque::new(), unsent_credit: VecDeque::new() }
    }
}

impl<K: Copy + Eq + Hash> Arriving<K> {
    fn fits(&self, bytes: u64, limit: u64) -> bool {
        self.taken == 0 || self.taken.saturating_add(bytes) <= limit
    }

    fn admit(&mut self, key: K, bytes: u64) {
        self.taken += bytes;
        self.admitted.insert(key, bytes);
    }

    fn admit_waiting(&mut self, limit: u64) {
        while let Some(&(key, bytes)) = self.waiting.front()
            && self.fits(bytes, limit)
        {
            self.waiting.pop_front();
            self.admit(key, bytes);
            self.unsent_credit.push_back((key, bytes));
        }
    }
}

#[cfg(test)]
mod tests;
