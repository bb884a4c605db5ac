//! Tracks failed snapshot writes. They are not fatal, and the node retries later.

use std::time::Duration;

use parking_lot::Mutex;

use crate::clock::BootInstant;

/// The number of failures and the details of the latest one.
#[derive(Debug, Default)]
pub(crate) struct Failures(Mutex<Option<Last>>);

#[derive(Debug)]
struct Last {
    count: u64,
    at: BootInstant,
    reason: String,
}

impl Failures {
    /// Records a failure.
    pub(crate) fn add(&self, reason: String) {
        let mut last = self.0.lock();
        let count = last.as_ref().map_or(0, |last| last.count) + 1;
        *last = Some(Last { count, at: BootInstant::now(), reason });
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.lock().as_ref().map_or(0, |last| last.count)
    }

    /// Returns the reason for the latest failure if the count has grown beyond `before`.
    pub(crate) fn since(&self, before: u64) -> Option<String> {
        self.0.lock().as_ref().filter(|last| last.count > before).map(|last| last.reason.clone())
    }

    /// Returns whether the latest failure was less than `time` ago.
    pub(crate) fn within(&self, time: Duration) -> bool {
        self.0.lock().as_ref().is_some_and(|last| BootInstant::now().since(last.at) < time)
    }
}
