//! Records the failed attempts of a call for tracing.

use std::{fmt, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::outcome::Failure;
use crate::limits;

/// The first [`limits::ATTEMPTS_RECORDED`] failed attempts of one call, in order.
#[derive(Default)]
pub struct FailedAttempts(Mutex<Vec<FailedAttempt>>);

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FailedAttempt {
    /// When the call was handed to a device or link.
    pub began: Instant,
    pub took: Duration,
    /// The failure, with the device and node if they are known.
    pub failure: Failure,
}

impl FailedAttempts {
    /// Returns the attempts recorded so far.
    pub fn so_far(&self) -> Vec<FailedAttempt> {
        self.0.lock().clone()
    }

    pub(crate) fn add(&self, began: Instant, failure: &Failure) {
        let mut attempts = self.0.lock();
        if attempts.len() < limits::ATTEMPTS_RECORDED {
            attempts.push(FailedAttempt { began, took: began.elapsed(), failure: failure.clone() });
        }
    }
}

impl fmt::Debug for FailedAttempts {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_list().entries(self.0.lock().iter()).finish()
    }
}
