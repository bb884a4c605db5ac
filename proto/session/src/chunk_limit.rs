//! Keeps chunks small on a slow link.
//!
//! A transport's buffers hold about three chunks, which a small frame cannot overtake. Full-size chunks
//! would delay it by six seconds at 256 kbit/s, but small ones cost CPU time on a fast link.

use std::time::Duration;

use crate::{Timestamp, limits::SLOW_CHUNK_BYTES};

/// A link is fast if it takes this many bytes within [`PERIOD`]. Empty buffers alone cannot.
const FAST_BYTES: usize = 256 * 1024;
const PERIOD: Duration = Duration::from_secs(1);

/// Limits the size of a connection's chunks, unless its link has recently been fast.
#[derive(Debug)]
pub struct ChunkLimit<T> {
    fast_until: T,
    period_end: T,
    period_bytes: usize,
}

impl<T: Timestamp> ChunkLimit<T> {
    /// Creates the limit for a link of unknown speed.
    pub fn new(now: T) -> Self {
        Self { fast_until: now, period_end: now, period_bytes: 0 }
    }

    /// Returns the limit for the next chunk, which applies in addition to the protocol's.
    pub fn bytes(&self, now: T) -> usize {
        if now < self.fast_until { usize::MAX } else { SLOW_CHUNK_BYTES }
    }

    /// Records that the transport has taken a chunk of `bytes`.
    pub fn record(&mut self, bytes: usize, now: T) {
        if now >= self.period_end {
            (self.period_end, self.period_bytes) = (now + PERIOD, 0);
        }
        self.period_bytes += bytes;
        if self.period_bytes >= FAST_BYTES {
            (self.fast_until, self.period_end) = (now + PERIOD, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sends 100 chunks at `rate` KiB/s, and returns how many of them were small.
    fn small_chunks(limit: &mut ChunkLimit<Duration>, now: &mut Duration, rate: u32) -> usize {
        let mut small = 0;
        for _ in 0..100 {
            let bytes = limit.bytes(*now).min(crate::limits::CHUNK_BYTES);
            limit.record(bytes, *now);
            *now += Duration::from_secs(bytes as u64 / 1024) / rate;
            small += usize::from(bytes == SLOW_CHUNK_BYTES);
        }
        small
    }

    #[test]
    fn chunk_size_follows_the_speed_of_the_link() {
        let mut now = Duration::ZERO;
        let mut limit = ChunkLimit::new(now);
        let small = [32, 1_000, 1_000, 32].map(|rate| small_chunks(&mut limit, &mut now, rate));
        assert_eq!(small, [100, 32, 0, 99]);
    }
}
