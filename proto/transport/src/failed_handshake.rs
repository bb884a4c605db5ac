//! Explains and logs failed TLS handshakes. Small clients rarely report why they cannot connect, so
//! the node's log is often the only evidence.

use std::{io, net::SocketAddr};

use rustls::{AlertDescription as Alert, Error, InvalidMessage, PeerIncompatible as Incompatible};

use crate::log_rate::{self, AUDITED_REFUSALS};

const CLOSED: &str = "the client closed the connection";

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

    /// Returns whether the client left without giving a reason.
    pub(crate) fn is_closed(self) -> bool {
        self.cause == CLOSED
    }

    /// Logs the failure, to the audit log if the client's certificate was rejected or missing.
    pub(crate) fn log(self, error: &io::Error) {
        let Self { listener, cause, from } = self;
        let from = from.map(tracing::field::display);
        if matches!(tls_error(error), Some(Error::InvalidCertificate(_) | Error::NoCertificatesPresented)) {
            if let Some(left_out) = AUDITED_REFUSALS.next() {
                tracing::warn!(target: "audit", from, what = listener, why = %error, left_out, "refused");
            }
        } else if let Some(left_out) = log_rate::next_of_listener(listener, cause) {
            tracing::warn!(listener, from, cause, %error, left_out, "TLS handshake failed");
        }
    }
}

fn tls_error(error: &io::Error) -> Option<&Error> {
    error.get_ref()?.downcast_ref()
}

fn cause(error: &io::Error) -> &'static str {
    match tls_error(error) {
        None if error.kind() == io::ErrorKind::TimedOut => "the client exceeded `handshake_timeout`",
        None => CLOSED,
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
