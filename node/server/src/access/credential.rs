//! Extracts the credential from a request. It is borrowed, and copied only for long-lived streams.

use std::{fmt, sync::Arc};

use http::HeaderValue;
use rollcall_transport::{Peer, PeerCertificate};

use super::{device_keys::KeyProof, identity::Identity};

/// The credential of a request. A bearer token takes precedence over a client certificate.
#[derive(Clone, Copy)]
pub(super) enum CredentialRef<'a> {
    Token(&'a str),
    /// A client certificate that was verified in the TLS handshake.
    Certificate(&'a Arc<PeerCertificate>),
    /// A device token whose signature has already been verified against the device's key.
    Proof(&'a Arc<KeyProof>),
    Nothing,
}

/// The owned form of [`CredentialRef`].
#[derive(Clone)]
pub(super) enum Credential {
    Token(Arc<str>),
    Certificate(Arc<PeerCertificate>),
    Proof(Arc<KeyProof>),
    Nothing,
}

/// The `authorization` header does not contain a bearer token.
#[derive(Debug)]
pub(super) struct Malformed;

impl<'a> CredentialRef<'a> {
    /// Selects the credential from a request's `authorization` header and its connection.
    pub(super) fn of(
        authorization: Option<&'a HeaderValue>,
        peer: Option<&'a Peer>,
    ) -> Result<Self, Malformed> {
        let Some(value) = authorization else {
            let certificate = peer.and_then(|peer| peer.certificate.as_ref());
            return Ok(certificate.map_or(Self::Nothing, Self::Certificate));
        };
        let (scheme, token) = value.to_str().ok().and_then(|text| text.split_once(' ')).ok_or(Malformed)?;
        if scheme.eq_ignore_ascii_case("bearer") { Ok(Self::Token(token.trim())) } else { Err(Malformed) }
    }

    /// Returns an owned credential for a long-lived stream. For a device key, this is the verified
    /// proof from `identity` rather than the token.
    pub(super) fn keep(self, identity: &Identity) -> Credential {
        if let Some(proof) = &identity.proof {
            return Credential::Proof(Arc::clone(proof));
        }
        match self {
            Self::Token(token) => Credential::Token(token.into()),
            Self::Certificate(certificate) => Credential::Certificate(Arc::clone(certificate)),
            Self::Proof(proof) => Credential::Proof(Arc::clone(proof)),
            Self::Nothing => Credential::Nothing,
        }
    }
}

impl Credential {
    pub(super) fn shown(&self) -> CredentialRef<'_> {
        match self {
            Self::Token(token) => CredentialRef::Token(token),
            Self::Certificate(certificate) => CredentialRef::Certificate(certificate),
            Self::Proof(proof) => CredentialRef::Proof(proof),
            Self::Nothing => CredentialRef::Nothing,
        }
    }
}

/// Prints only the variant, because tokens are secrets.
impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Token(_) => "Token",
            Self::Certificate(_) => "Certificate",
            Self::Proof(_) => "Proof",
            Self::Nothing => "Nothing",
        })
    }
}
