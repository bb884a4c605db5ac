//! Rate limiting for the listeners' warnings.

use std::{collections::BTreeMap, mem};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::{Pacer, limits::LIMIT_LOG_INTERVAL};

/// Allows one line per [`LIMIT_LOG_INTERVAL`] for each listener and cause. Both are constants, which
/// bounds the table.
pub(crate) struct LogThrottle(Mutex<BTreeMap<(&'static str, &'static str), Lines>>);

#[derive(Default)]
struct Lines {
    pacer: Pacer,
    suppressed: u64,
}

impl LogThrottle {
    pub(crate) const fn new() -> Self {
        Self(Mutex::new(BTreeMap::new()))
    }

    /// Returns the number of lines suppressed since the last one, or `None` to suppress this one too.
    pub(crate) fn next(&self, listener: &'static str, cause: &'static str, now: Instant) -> Option<u64> {
        let mut table = self.0.lock();
        let lines = table.entry((listener, cause)).or_default();
        if !lines.pacer.backlog(now).is_zero() {
            lines.suppressed += 1;
            return None;
        }
        lines.pacer.charge(LIMIT_LOG_INTERVAL, now);
        Some(mem::take(&mut lines.suppressed))
    }
}
