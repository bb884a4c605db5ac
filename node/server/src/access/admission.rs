//! Admission control: authenticates a request, checks that the identity holds the permission its
//! method requires, and applies connection and rate limits. Checks that depend on the request body,
//! such as the target group, are left to the service.

use std::{fmt::Debug, net::SocketAddr, sync::Arc, time::Duration};

use futures::{FutureExt, future::BoxFuture};
use http::{HeaderMap, HeaderValue, Request, Uri, Version, header::AUTHORIZATION};
use rollcall_router::CredentialEnd;
use rollcall_transport::{ConnectionBudget, IdentityLimiter, Peer, SESSION_HEADER, UnauthenticatedRequest};
use thiserror::Error;

use super::{
    audit::{self, Refused},
    control::AccessControl,
    credential::CredentialRef,
    identity::{Identity, Verb},
    listener::Listener,
    methods::{self, Requirement},
    origins::{self, Origins},
    recent_refusals,
    request_limiter::RequestRateLimiter,
    rule_set::{ANYONE, CredentialError},
    session_credential::SessionCredential,
};
use crate::telemetry::Caller;

/// Receives the calls that [`Admission`] denies, which never reach the call service.
pub trait DeniedCalls: Debug + Send + Sync {
    fn record(&self, uri: &Uri, caller: Caller<'_>, denied: AccessDenied);
}

/// Admits or denies requests based on their headers. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Admission {
    control: AccessControl,
    connection_limiter: IdentityLimiter,
    limiter: RequestRateLimiter,
    denied_calls: Option<Arc<dyn DeniedCalls>>,
    callers: Callers,
}

/// The kind of client that makes the calls on a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Callers {
    Services,
    /// Attached devices, which name their session in [`SESSION_HEADER`].
    Devices,
}

/// The result of an admission check.
pub enum Decision {
    /// The method needs no credentials. The request counts against its connection's limit of
    /// unauthenticated requests until the permit is dropped.
    Anonymous(UnauthenticatedRequest),
    Admitted(Admitted),
    Denied(AccessDenied),
    /// The token is signed by an unknown key. The future resolves after the issuers' key sets have
    /// been fetched again, or after a timeout.
    Pending(BoxFuture<'static, Result<Admitted, AccessDenied>>),
}

/// An authenticated request that may proceed to its service.
#[derive(Debug)]
pub struct Admitted {
    pub identity: Arc<Identity>,
    /// The credential to monitor while the response is streaming. `None` for short-lived methods
    /// and when access control is disabled.
    pub credential: Option<SessionCredential>,
    /// Whether the request must be recorded in the audit log.
    pub is_audited: bool,
    /// Whether the method attaches devices. Such streams report an expired credential through the
    /// device protocol.
    pub is_device: bool,
}

/// The reason for denying a request or ending its response stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum AccessDenied {
    /// Covers every authentication failure, so that an attacker learns nothing by guessing.
    #[error("authentication failed: missing or invalid credentials")]
    Unauthenticated,
    /// The device's key was revoked. Reported only if the device proves its identity with the
    /// secret of its last session, so that it stops retrying. The message is part of the device
    /// protocol, because browsers cannot read the response header.
    #[error("authentication failed: the device's key was revoked")]
    KeyRevoked,
    /// The JWT may be valid, but the node lacks its issuer's current keys. The client should retry.
    #[error("{}", describe_end(CredentialEnd::Unverifiable))]
    IssuerUnavailable,
    /// A device's call does not prove the device's current session. Does not reveal which cause applies.
    #[error(
        "the calling device has no such session: it has reconnected, is disabled or deleted, or attached \
         too recently for this node; try again with its current session"
    )]
    StaleSession,
    /// The access rules deny the request. Does not reveal whether the target exists.
    #[error("this request is not permitted by the access rules")]
    NotPermitted,
    /// The identity has reached its connection limit on this node. Another node may accept it.
    #[error("too many connections to this node with these credentials (limited by `identity_connections`)")]
    TooManyConnections,
    /// A cross-origin browser request has no token from its page, the only credential accepted from it.
    #[error(
        "cross-origin request denied: add the page's origin to `allowed_origins`; other pages need a token \
         in a WebSocket subprotocol, an MQTT password or `sekiro_token`"
    )]
    ForeignPage,
    /// A plaintext request names an unknown host, which could be DNS rebinding. See [`Origins`].
    #[error(
        "unknown `Host`: without TLS or a token, it must be an IP address, `localhost` or a configured \
         name; add `http://NAME:*` to `allowed_origins`"
    )]
    UnknownHost,
    /// The connection has too many concurrent requests for methods that need no credentials.
    #[error("too many concurrent unauthenticated requests on this connection")]
    TooManyAnonymousRequests,
    /// The caller exceeded `caller_rate`, and may retry after the given delay.
    #[error("rate limit exceeded: this caller sends more API requests per second than `caller_rate` allows")]
    TooFast(Duration),
    /// The credential expired, was revoked or lost a permission during a streaming response.
    #[error("{}", describe_end(*.0))]
    CredentialEnded(CredentialEnd),
    /// Like `CredentialEnded`, but for a device, which is expected to attach again.
    #[error("{}", describe_end(*.0))]
    DeviceCredentialEnded(CredentialEnd),
}

/// Returns the message that callers and devices receive when their credential stops being valid.
fn describe_end(end: CredentialEnd) -> &'static str {
    match end {
        CredentialEnd::Expired => "the credentials have expired: reconnect with new ones",
        CredentialEnd::Revoked => "the credentials were revoked or are no longer accepted",
        CredentialEnd::PermissionsChanged => "the credentials have lost a permission: check the access rules",
        CredentialEnd::Unverifiable => {
            "cannot verify the token, because the node has not been able to fetch its issuer's keys: try again"
        }
    }
}

/// The parts of a request that admission depends on.
#[derive(Clone, Copy)]
struct Head<'a> {
    authorization: Option<&'a HeaderValue>,
    /// Set only for the call of a device.
    session: Option<&'a HeaderValue>,
    peer: Option<&'a Peer>,
    /// Set if the request has an untrusted origin or host, in which case only a bearer token can
    /// authenticate it. Holds the error to return if the request has no token.
    distrust: Option<AccessDenied>,
    method: &'a str,
    uri: &'a Uri,
    requirement: Requirement,
}

/// The reason that a request cannot be admitted immediately.
enum NotAdmitted {
    Denied(AccessDenied),
    /// The token is signed by a key that the next fetch may supply. Holds the error if it does not.
    UnknownKey(CredentialError),
}

impl From<AccessDenied> for NotAdmitted {
    fn from(denied: AccessDenied) -> Self {
        Self::Denied(denied)
    }
}

impl Admission {
    /// Creates an admission check. `connection_limiter` limits the connections per identity, and
    /// `limiter` the rate of requests other than calls.
    pub fn new(
        control: AccessControl,
        connection_limiter: IdentityLimiter,
        limiter: RequestRateLimiter,
    ) -> Self {
        Self { control, connection_limiter, limiter, denied_calls: None, callers: Callers::Services }
    }

    /// Reports every denied call to `denied_calls`.
    #[must_use]
    pub fn reporting_to(self, denied_calls: Arc<dyn DeniedCalls>) -> Self {
        Self { denied_calls: Some(denied_calls), ..self }
    }

    /// Returns the admission check for the Sekiro listener.
    #[must_use]
    pub fn for_sekiro(self) -> Self {
        Self { control: self.control.on(Listener::Sekiro), ..self }
    }

    /// Returns the admission check for the calls that devices make on the device port.
    #[must_use]
    pub fn for_device_calls(self) -> Self {
        Self { callers: Callers::Devices, ..self }
    }

    /// Returns whether a call with `headers` is meant for this port. A service that calls the device port
    /// by mistake must get that port's usage hint.
    pub(crate) fn expects_call(&self, headers: &HeaderMap) -> bool {
        self.callers == Callers::Services || headers.contains_key(SESSION_HEADER)
    }

    /// Returns the access rules.
    pub fn control(&self) -> &AccessControl {
        &self.control
    }

    /// Returns the browser origins that this node trusts.
    pub fn origins(&self) -> &Origins {
        self.control.origins()
    }

    /// Checks a request whose URI path is the gRPC method name.
    pub fn decide<B>(&self, request: &Request<B>) -> Decision {
        self.decide_as(request, request.uri().path())
    }

    /// Checks a request as if it invoked the gRPC `method`, regardless of its URI path.
    pub fn decide_as<B>(&self, request: &Request<B>, method: &str) -> Decision {
        let distrust = self.control.origins().distrust(request);
        let head = Head {
            authorization: origins::authorization(request, distrust),
            session: (self.callers == Callers::Devices)
                .then(|| request.headers().get(SESSION_HEADER))
                .flatten(),
            peer: request.extensions().get::<Peer>(),
            distrust,
            method,
            uri: request.uri(),
            requirement: methods::requirement(method),
        };
        if head.requirement == Requirement::Nothing {
            let permit = head.connection().admit_unauthenticated();
            return permit
                .map_or(Decision::Denied(AccessDenied::TooManyAnonymousRequests), Decision::Anonymous);
        }
        match self.admit(head) {
            Ok(admitted) => Decision::Admitted(admitted),
            Err(NotAdmitted::Denied(denied)) => Decision::Denied(denied),
            Err(NotAdmitted::UnknownKey(error)) => match self.control.next_keys() {
                Some(keys) => Decision::Pending(self.admit_after(keys, head)),
                // Too many requests are waiting already.
                None if self.control.fetches_keys() => {
                    Decision::Denied(self.unauthenticated(head, "", CredentialError::KeysPending))
                }
                None => Decision::Denied(self.unauthenticated(head, "", error)),
            },
        }
    }

    /// Checks a device whose protocol has no HTTP headers, as if it opened an `Attach` stream with
    /// the bearer token `token`. Browsers cannot open such connections, so there is no origin to
    /// check.
    ///
    /// # Errors
    /// Returns the reason for denying the connection.
    pub async fn admit_device(&self, peer: &Peer, token: Option<&[u8]>) -> Result<Admitted, AccessDenied> {
        let mut request = Request::new(());
        *request.version_mut() = Version::HTTP_2;
        request.extensions_mut().insert(peer.clone());
        self.admit_device_of(request, token).await
    }

    /// Like [`Self::admit_device`], for a device that sends `token` on the WebSocket that `request` opened.
    ///
    /// # Errors
    /// Returns the reason for denying the connection.
    pub async fn admit_device_of(
        &self,
        mut request: Request<()>,
        token: Option<&[u8]>,
    ) -> Result<Admitted, AccessDenied> {
        if let Some(token) = token {
            // A token that is not a valid header value is reported as malformed.
            let value = HeaderValue::from_bytes(&[b"Bearer ", token.trim_ascii()].concat());
            let mut value = value.unwrap_or(HeaderValue::from_static("Bearer"));
            value.set_sensitive(true);
            request.headers_mut().remove(AUTHORIZATION);
            origins::present_token(&mut request, value);
        }
        match self.decide_as(&request, "/rollcall.device.v1.DeviceService/Attach") {
            Decision::Admitted(admitted) => Ok(admitted),
            Decision::Pending(decided) => decided.await,
            Decision::Denied(denied) => Err(denied),
            Decision::Anonymous(_) => Err(AccessDenied::Unauthenticated),
        }
    }

    /// Repeats the check once `keys` signals that the key sets have been fetched.
    fn admit_after(
        &self,
        keys: BoxFuture<'static, ()>,
        head: Head<'_>,
    ) -> BoxFuture<'static, Result<Admitted, AccessDenied>> {
        let (admission, method) = (self.clone(), head.method.to_owned());
        let (distrust, requirement) = (head.distrust, head.requirement);
        let (authorization, peer) = (head.authorization.cloned(), head.peer.cloned());
        let uri = head.uri.clone();
        let session = head.session.cloned();
        async move {
            keys.await;
            let (authorization, peer) = (authorization.as_ref(), peer.as_ref());
            let session = session.as_ref();
            let head =
                Head { authorization, session, peer, distrust, method: &method, uri: &uri, requirement };
            admission.admit(head).map_err(|error| match error {
                NotAdmitted::Denied(denied) => denied,
                NotAdmitted::UnknownKey(error) => admission.unauthenticated(head, "", error),
            })
        }
        .boxed()
    }

    fn admit(&self, head: Head<'_>) -> Result<Admitted, NotAdmitted> {
        let requirement = head.requirement;
        // With access control disabled, tokens are not verified, so an untrusted request is denied
        // even if it has one.
        if let Some(denied) = head.distrust
            && (head.authorization.is_none() || self.control.is_open())
        {
            return Err(self.deny(head, "", "web page", denied).into());
        }
        let presented = CredentialRef::of(head.authorization, head.peer)
            .map_err(|_malformed| self.deny(head, "", "malformed", AccessDenied::Unauthenticated))?;
        let identity =
            self.control.identify_on(head.connection(), presented).map_err(|error| match error {
                CredentialError::Key | CredentialError::KeysPending => NotAdmitted::UnknownKey(error),
                error => {
                    self.unauthenticated(head, &self.control.name_of_refused(presented, error), error).into()
                }
            })?;
        if self.callers == Callers::Services && !requirement.allows(&identity) {
            return Err(self
                .deny_named(
                    head,
                    &identity.name,
                    identity.display_name.as_deref(),
                    "not permitted",
                    AccessDenied::NotPermitted,
                )
                .into());
        }
        // Anonymous callers are exempt from the per-identity connection limit.
        if identity.name != ANYONE
            && !head.connection().admit_identity(&identity.name, &self.connection_limiter)
        {
            let denied = AccessDenied::TooManyConnections;
            return Err(self
                .deny_named(
                    head,
                    &identity.name,
                    identity.display_name.as_deref(),
                    "too many connections",
                    denied,
                )
                .into());
        }
        if self.callers == Callers::Devices {
            return Ok(self.admit_device_call(head, &identity)?);
        }
        if requirement.is_no_call() {
            self.limiter.take(&identity.name).map_err(AccessDenied::TooFast)?;
        }
        let lasts = methods::lasts(head.method) && !self.control.is_open();
        let credential = lasts.then(|| {
            SessionCredential::new(self.control.clone(), presented.keep(&identity), Arc::clone(&identity))
        });
        if let (Some(credential), Requirement::Identified | Requirement::Everywhere(_)) =
            (&credential, requirement)
        {
            credential.needs(move |now| requirement.allows(now));
        }
        Ok(Admitted {
            identity,
            credential,
            is_audited: methods::is_audited(head.method, requirement),
            is_device: requirement == Requirement::InAnyGroup(Verb::Attach),
        })
    }

    /// Admits the call of a device whose `credential` has been verified.
    #[cold]
    fn admit_device_call(&self, head: Head<'_>, credential: &Identity) -> Result<Admitted, AccessDenied> {
        let identity = self
            .control
            .caller_of_session(credential, head.session)
            .map_err(|denied| self.deny(head, &credential.name, "no such session", denied))?;
        if !head.requirement.allows(&identity) {
            return Err(self.deny(head, &identity.name, "not permitted", AccessDenied::NotPermitted));
        }
        // The device port closes a connection that has neither attached nor called.
        head.connection().mark_active();
        Ok(Admitted { identity: Arc::new(identity), credential: None, is_audited: false, is_device: false })
    }

    fn unauthenticated(&self, head: Head<'_>, who: &str, unknown: CredentialError) -> AccessDenied {
        let (from, what) = (head.address().map(tracing::field::display), head.method);
        tracing::debug!(from, what, %unknown, "authentication failed");
        let denied = match unknown {
            CredentialError::KeyRevoked => AccessDenied::KeyRevoked,
            _ if unknown.is_temporary() => AccessDenied::IssuerUnavailable,
            _ => AccessDenied::Unauthenticated,
        };
        if unknown == CredentialError::Key {
            head.connection().tried_credentials(false);
        }
        self.deny(head, who, unknown.why(), denied)
    }

    /// Records the denial of a request from `who`, which is empty if the sender is unknown.
    fn deny(&self, head: Head<'_>, who: &str, why: &'static str, denied: AccessDenied) -> AccessDenied {
        self.deny_named(head, who, None, why, denied)
    }

    #[cold]
    fn deny_named(
        &self,
        head: Head<'_>,
        who: &str,
        display_name: Option<&str>,
        why: &'static str,
        denied: AccessDenied,
    ) -> AccessDenied {
        let refused = Refused { who, from: head.address(), what: head.method, why };
        let token = match CredentialRef::of(head.authorization, None) {
            Ok(CredentialRef::Token(token))
                if matches!(denied, AccessDenied::Unauthenticated | AccessDenied::IssuerUnavailable) =>
            {
                Some(token)
            }
            _ => None,
        };
        audit::refused_with(&refused, display_name, token);
        if head.requirement == Requirement::InAnyGroup(Verb::Invoke)
            && let Some(calls) = &self.denied_calls
        {
            calls.record(head.uri, Caller::new(&recent_refusals::sender(&refused), refused.from), denied);
        }
        denied
    }
}

impl Head<'_> {
    fn connection(&self) -> &ConnectionBudget {
        self.peer.map_or(&ConnectionBudget::UNCOUNTED, |peer| &peer.budget)
    }

    fn address(&self) -> Option<SocketAddr> {
        self.peer.and_then(|peer| peer.address)
    }
}

#[cfg(test)]
mod tests;
