//! [`ServiceClient`]: the calls that a device makes.
//!
//! They are ordinary calls, sent to the device port on further connections. That port allows only a few
//! streams on each, so concurrent calls open more of them. Each session gets new [`Client`]s, so a connection
//! that was lost together with the previous session is never used.

use std::{
    fmt::Write,
    sync::{Arc, OnceLock},
    time::Duration,
};

use http::HeaderValue;
use percent_encoding::{AsciiSet, CONTROLS, NON_ALPHANUMERIC, utf8_percent_encode};
use rollcall_proto::{
    api::{Failure, InvokeRequest, InvokeResponse, Outcome, Reason},
    client::{CallError, Client, limits as client_limits},
    duration,
};
use rollcall_transport::Access;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore, watch},
    time::{Instant, timeout_at},
};
use tonic::Code;

use crate::{
    core::Session,
    limits::{BACKOFF_MIN, CALLS_PER_CONNECTION, SERVICE_CALLS},
};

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
    connections: Vec<Connection>,
    /// Has a permit for each stream of all `connections`.
    capacity: Arc<Semaphore>,
}

#[derive(Debug)]
struct Connection {
    client: OnceLock<Option<Client>>,
    streams: Arc<Semaphore>,
}

/// A free stream on a client's connection, which is reserved until this is dropped.
pub(crate) struct Stream {
    pub(crate) client: Client,
    /// The connection's permit is released first.
    _permits: [OwnedSemaphorePermit; 2],
}

impl Attachment {
    pub(crate) fn new(session: &Session, servers: Vec<String>, access: Access) -> Option<Self> {
        let mut header = format!("{}/", session.newest);
        session.resume_token.iter().try_for_each(|byte| write!(header, "{byte:02x}")).ok()?;
        for name in [&session.namespace, &session.device_id] {
            write!(header, "/{}", utf8_percent_encode(name, NON_ALPHANUMERIC)).ok()?;
        }
        let access = access.with_session(HeaderValue::try_from(header).ok()?);
        let streams = || Arc::new(Semaphore::new(CALLS_PER_CONNECTION));
        let connection = |_| Connection { client: OnceLock::new(), streams: streams() };
        let connections = (0..SERVICE_CALLS / CALLS_PER_CONNECTION).map(connection).collect();
        Some(Self { servers, access, connections, capacity: Arc::new(Semaphore::new(SERVICE_CALLS)) })
    }

    /// Waits for a free stream, and prefers the connections that are already open.
    async fn stream(&self) -> Option<Stream> {
        let capacity = Arc::clone(&self.capacity).acquire_owned().await.ok()?;
        // Other calls can take and release streams during a pass, but one is always free.
        let mut connections = self.connections.iter().cycle();
        let (connection, stream) =
            connections.find_map(|it| Some((it, Arc::clone(&it.streams).try_acquire_owned().ok()?)))?;
        let build = || Client::builder(&self.servers).access(self.access.clone()).build().ok();
        let client = connection.client.get_or_init(|| build().map(Client::in_order)).clone()?;
        Some(Stream { client, _permits: [stream, capacity] })
    }
}

impl ServiceClient {
    /// Calls a member of a group, with the options, retries and errors of [`Client::invoke`].
    ///
    /// The namespace defaults to that of the device. If the device is not attached, the call waits within
    /// its timeout. A device makes up to 64 calls concurrently, and further ones wait.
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
            let stream = this.stream(deadline).await?;
            let left = deadline.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            match stream
                .client
                .invoke(InvokeRequest { timeout: left.try_into().ok(), ..request.clone() })
                .await
            {
                Err(error)
                    if (error.code, error.outcome) == (Code::Unavailable, Outcome::NotExecuted)
                        && this.may_retry(error.reason == Reason::StaleRoute, deadline).await => {}
                result => return result,
            }
        }
    }

    /// Returns whether to repeat a call that was not executed, because the session has changed. If the node
    /// found the session stale, its successor may still be opening, so this first waits briefly.
    pub(crate) async fn may_retry(&mut self, is_stale: bool, deadline: Instant) -> bool {
        let retry_at = Instant::now() + BACKOFF_MIN;
        if is_stale && retry_at < deadline {
            return !matches!(timeout_at(retry_at, self.0.changed()).await, Ok(Err(_stopped)));
        }
        self.0.has_changed().unwrap_or(false)
    }

    /// Waits until the device is attached and has a free stream.
    pub(crate) async fn stream(&mut self, deadline: Instant) -> Result<Stream, CallError> {
        let session = timeout_at(deadline, self.0.wait_for(Option::is_some)).await;
        let session = session.ok().and_then(|session| session.ok()?.clone());
        let session = session.ok_or_else(|| {
            not_sent(Reason::NotConnected, "the calling device is not attached; its log has the cause")
        })?;
        timeout_at(deadline, session.stream()).await.ok().flatten().ok_or_else(too_many_calls)
    }
}

/// Returns the error for a call whose deadline passed while it waited for the device's other calls.
pub(crate) fn too_many_calls() -> CallError {
    not_sent(Reason::Overloaded, &format!("the calling device is already making {SERVICE_CALLS} calls"))
}

fn not_sent(reason: Reason, message: &str) -> CallError {
    CallError::from(Failure {
        code: Code::Unavailable.into(),
        reason: reason.into(),
        outcome: Outcome::NotExecuted.into(),
        message: message.to_owned(),
        ..Failure::default()
    })
}

/// Returns the deadline of a call that starts now.
pub(crate) fn deadline(timeout: Option<Duration>) -> Instant {
    Instant::now() + timeout.unwrap_or(client_limits::TIMEOUT).min(client_limits::TIMEOUT_MAX)
}
