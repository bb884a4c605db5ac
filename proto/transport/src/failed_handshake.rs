//! Explains and logs failed TLS handshakes. Small clients rarely report why they cannot connect, so
//! the node's log is often the only evidence.

use std::{io, net::SocketAddr};

use rustls::{AlertDescription as Alert, Error, InvalidMessage, PeerIncompatible as Incompatible};
use tokio::time::Instant;

use crate::{log_throttle::LogThrottle, next_refusal};

/// The rate limits by listener and cause, so that a port scan does not hide a fleet's problem.
static THROTTLE: LogThrottle = LogThrottle::new();

/// A TLS handshake that a client began but did not complete.
#[derive(Debug, Clone, Copy)]
pub struct FailedHandshake {
    pub listener: &'static str,
    /// One of a few fixed descriptions. It contains no input from the client.
    pub cause: &'static str,
    pub from: Option<SocketAddr>,
}

impl FailedHandshake {
    pub(crate) fn new(listener: &'static str, from: Option<SocketAddr>, error: &io::Error) -> Self {
        Self { listener, cause: cause(error), from }
    }

    /// Logs the failure, to the audit log if the client's certificate was rejected or missing.
    pub(crate) fn log(self, error: &io::Error) {
        let Self { listener, cause, from } = self;
        let from = from.map(tracing::field::display);
        if matches!(tls_error(error), Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented)) {
            if let Some(left_out) = next_refusal() {
                tracing::warn!(target: "audit", from, what = listener, why = %error, left_out, "refused");
            }
        } else if let Some(left_out) = self.next_line(Instant::now()) {
            tracing::warn!(listener, from, cause, %error, left_out, "TLS handshake failed");
        }
    }

    /// Returns the number of lines suppressed since the last one, or `None` to suppress this one too.
    fn next_line(self, now: Instant) -> Option<u64> {
        THROTTLE.next(self.listener, self.cause, now)
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn cause(error: &io::Error) -> &'static str {
    match tls_error(error) {
        None if error.kind() == io::ErrorKind::TimedOut => "the client exceeded `handshake_timeout`",
        None => "the client closed the connection",
        Some(Error::PeerIncompatible(incompatible)) => match incompatible {
            Incompatible::NoCipherSuitesInCommon => "no cipher suite in common",
            Incompatible::NoKxGroupsInCommon | Incompatible::NamedGroupsExtensionRequired => {
                "no key exchange group in common"
            }
            Incompatible::NoSignatureSchemesInCommon => {
                "the client does not support the certificate's key type"
            }
            Incompatible::Tls12NotOffered
            | Incompatible::Tls12NotOfferedOrEnabled
            | Incompatible::SignatureAlgorithmsExtensionRequired => {
                "the client's TLS version is older than 1.2, or it lists no signature algorithms"
            }
            _ => "the client lacks a required TLS feature",
        },
        Some(Error::AlertReceived(
            Alert::UnknownCA
            | Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnsupportedCertificate,
        )) => "the client rejected the node's certificate",
        Some(Error::AlertReceived(Alert::RecordOverflow)) => "a TLS record was too large for the client",
        Some(Error::AlertReceived(_)) => "the client aborted with an alert",
        Some(Error::InvalidCertificate(_)) => "the client's certificate is not accepted",
        Some(Error::NoCertificatesPresented) => "the client sent no certificate",
        Some(Error::NoApplicationProtocol) => "no ALPN protocol in common",
        Some(Error::InvalidMessage(InvalidMessage::InvalidContentType)) => "the client does not use TLS",
        Some(_) => "the client sent an invalid TLS message",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::LIMIT_LOG_INTERVAL;

    #[test]
    fn each_cause_has_its_own_rate_limit_and_reports_what_it_left_out() {
        let failure = |kind: io::ErrorKind| FailedHandshake::new("rate test", None, &kind.into());
        let late = failure(io::ErrorKind::TimedOut);
        let now = Instant::now();
        assert_eq!([now; 3].map(|now| late.next_line(now)), [Some(0), None, None]);
        assert_eq!(failure(io::ErrorKind::UnexpectedEof).next_line(now), Some(0));
        assert_eq!(late.next_line(now + LIMIT_LOG_INTERVAL), Some(2));
    }
}
