//! [`ServiceClient`]: the calls that a device makes.
//!
//! They are ordinary calls, sent to the device port on a second connection. Each session gets a new
//! [`Client`], so a connection that was lost together with the previous session is never used.

use std::{
    fmt::Write,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderValue;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_proto::{
    api::{Failure, InvokeRequest, InvokeResponse, Outcome},
    client::{CallError, Client, limits as client_limits},
    duration,
};
use rollcall_transport::Access;
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};
use tonic::Code;

use crate::core::Session;

/// The characters of an identity that an HTTP server might alter.
pub(crate) const ENCODED_IN_NAME: &AsciiSet = &CONTROLS.add(b' ').add(b'%');

/// Calls services on behalf of one device. Cheap to clone.
///
/// The access rules must grant `call` to the device's credential.
#[derive(Debug, Clone)]
pub struct ServiceClient(pub(crate) watch::Receiver<Option<Arc<Attachment>>>);

/// What a device needs to make calls during one session.
#[derive(Debug)]
pub(crate) struct Attachment {
    /// The server that holds the session, followed by the configured ones.
    servers: Vec<String>,
    access: Access,
    client: OnceLock<Option<Client>>,
}

impl Attachment {
    pub(crate) fn new(session: &Session, servers: Vec<String>, access: Access) -> Option<Self> {
        let mut header = format!("{}/", session.newest);
        session.resume_token.iter().try_for_each(|byte| write!(header, "{byte:02x}")).ok()?;
        for name in [&session.namespace, &session.device_id] {
            write!(header, "/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)).ok()?;
        }
        let access = access.with_session(HeaderValue::try_from(header).ok()?);
        Some(Self { servers, access, client: OnceLock::new() })
    }

    fn client(&self) -> Option<Client> {
        let build = || Client::builder(&self.servers).access(self.access.clone()).build().ok();
        self.client.get_or_init(|| build().map(Client::in_order)).clone()
    }
}

impl ServiceClient {
    /// Calls a member of a group, with the options, retries and errors of [`Client::invoke`].
    ///
    /// The namespace defaults to that of the device. If the device is not attached, the call waits within
    /// its timeout. A device makes up to four calls concurrently, and further ones wait.
    ///
    /// # Errors
    /// Returns a [`CallError`], whose outcome reports whether the handler may have run.
    ///
    /// # Cancel safety
    /// Dropping the future cancels the call.
    pub async fn invoke(&self, request: InvokeRequest) -> Result<InvokeResponse, CallError> {
        let deadline = deadline(request.timeout.and_then(duration::from_proto));
        let mut this = self.clone();
        loop {
            let client = this.attached(deadline).await?;
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            match client.invoke(InvokeRequest { timeout: left.try_into().ok(), ..request.clone() }).await {
                // The session has changed during the call.
                Err(error)
                    if (error.code, error.outcome) == (Code::Unavailable, Outcome::NotExecuted)
                        && this.0.has_changed().unwrap_or(false) => {}
                result => return result,
            }
        }
    }

    /// Waits until the device is attached, and returns the client for its session.
    pub(crate) async fn attached(&mut self, deadline: Instant) -> Result<Client, CallError> {
        let session = timeout_at(deadline, self.0.wait_for(Option::is_some)).await;
        let client = session.ok().and_then(|session| session.ok()?.as_ref()?.client());
        client.ok_or_else(|| {
            CallError::from(Failure {
                code: Code::Unavailable.into(),
                outcome: Outcome::NotExecuted.into(),
                message: "the calling device is not attached".to_owned(),
                ..Failure::default()
            })
        })
    }
}

/// Returns the deadline of a call that starts now.
pub(crate) fn deadline(timeout: Option<Duration>) -> Instant {
    Instant::now() + timeout.unwrap_or(client_limits::TIMEOUT).min(client_limits::TIMEOUT_MAX)
}
