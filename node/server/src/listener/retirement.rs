//! Decides when a caller's connection is asked to close.
//!
//! A connection keeps the client certificate of its handshake, so it must be replaced before that
//! expires. The client may renew its files at any time until then. Each new connection that still has
//! the old certificate is therefore closed after half of the remaining time.

use std::time::{Duration, SystemTime};

use rollcall_transport::Peer;

use crate::limits::{CERTIFICATE_MARGIN, MIN_CERTIFICATE_AGE};

/// Limits the age of connections to `max_age`, if set, and to the validity of their certificates.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retirement {
    pub(crate) max_age: Option<Duration>,
}

impl Retirement {
    /// Returns the age at which a new connection is asked to close, if any.
    pub(super) fn age(self, certificate_left: Option<Duration>) -> Option<Duration> {
        // Add jitter, so that connections opened together do not close together.
        let by_setting = self.max_age.map(|age| age.mul_f64(rand::random_range(0.9..1.1)));
        let by_certificate = certificate_left
            .map(|left| (left - CERTIFICATE_MARGIN.min(left / 2)).max(MIN_CERTIFICATE_AGE.min(left)));
        by_setting.into_iter().chain(by_certificate).min()
    }
}

/// Returns the time until the certificate of `peer` expires, if it has one.
pub(super) fn certificate_left(peer: &Peer) -> Option<Duration> {
    Some(peer.certificate.as_ref()?.not_after.duration_since(SystemTime::now()).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connection_closes_before_its_certificate_expires() {
        let unlimited = Retirement { max_age: None };
        assert_eq!(unlimited.age(None), None);
        for (left_ms, age_ms) in [(3_600_000, 3_300_000), (300_000, 150_000), (1_500, 1_000), (400, 400)] {
            assert_eq!(
                unlimited.age(Some(Duration::from_millis(left_ms))),
                Some(Duration::from_millis(age_ms))
            );
        }
        let limited = Retirement { max_age: Some(Duration::from_secs(100)) };
        assert_eq!(limited.age(Some(Duration::from_secs(20))), Some(Duration::from_secs(10)));
        assert!(limited.age(Some(Duration::from_secs(3_600))) <= Some(Duration::from_secs(110)));
    }
}
