//! Opens tunnels, and waits for capacity if the device has none.
//!
//! A node queues only a few calls, and none for a device's tunnel capacity. Refused connections
//! therefore queue here. Only the first in the queue retries: with backoff, or as soon as another
//! tunnel of this process has closed.

use std::{pin::pin, time::Duration};

use rollcall_proto::{
    api::{GetDeviceRequest, InvokeRequest, Outcome, Reason, registry_service_client::RegistryServiceClient},
    client::{CallError, Client, ReplyStream, TunnelWriter},
};
use rollcall_session::stream;
use rollcall_transport::AuthorizedChannel;
use tokio::{
    sync::{Mutex, Notify},
    time::{Instant, timeout},
};
use tonic::Code;

use crate::cli::{CliError, format, output};

/// The first and the longest delay between attempts, which notice that other callers have left.
const MIN_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(1);
/// An attempt that takes this long is reported, because it is probably in the node's queue.
const SLOW_ATTEMPT: Duration = Duration::from_secs(3);
/// The longest time for which an unresponsive device delays the start.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);
const NOTICE_INTERVAL: Duration = Duration::from_secs(10);

type Tunnel = (ReplyStream, TunnelWriter);

/// A message on standard error that is printed once for a whole burst of connections.
#[derive(Default)]
pub(super) struct Notice(std::sync::Mutex<Option<Instant>>);

impl Notice {
    pub(super) fn print(&self, message: &str) {
        if let Ok(mut printed) = self.0.lock()
            && printed.is_none_or(|at| at.elapsed() >= NOTICE_INTERVAL)
        {
            *printed = Some(Instant::now());
            output::tell(&format!("rollcall: {message}"));
        }
    }
}

pub(super) struct Opener {
    client: Client,
    /// The opening call, without its action.
    template: InvokeRequest,
    timeout: Duration,
    /// Held by the connection that retries. Tokio's mutex is fair.
    queue: Mutex<()>,
    closed: Notify,
    waiting: Notice,
}

impl Opener {
    pub(super) fn new(client: Client, template: InvokeRequest, timeout: Duration) -> Self {
        Self {
            client,
            template,
            timeout,
            queue: Mutex::default(),
            closed: Notify::new(),
            waiting: Notice::default(),
        }
    }

    fn request(&self, action: &str, timeout: Duration) -> InvokeRequest {
        InvokeRequest {
            action: action.to_owned(),
            timeout: format::to_proto(Some(timeout)),
            ..self.template.clone()
        }
    }

    /// Checks that `action` leads to a tunnel, without opening one. Only warns about a problem that may
    /// pass, such as a known device being offline.
    pub(super) async fn check(&self, action: &str, channel: &AuthorizedChannel) -> Result<(), CliError> {
        let mut probe = InvokeRequest { connect_wait: None, ..self.request(action, CHECK_TIMEOUT) };
        probe.metadata.insert(stream::KEY.to_owned(), stream::PROBE.to_string());
        let Err(error) = self.client.invoke(probe).await else { return Ok(()) };
        let is_mistake = match error.reason {
            // Nodes of version 0.2 can only probe a named device.
            Reason::InvalidArgument
                if self.template.device_id.is_empty() && error.message.contains("device_id") =>
            {
                return Ok(());
            }
            Reason::InvalidArgument | Reason::PermissionDenied | Reason::Unauthenticated => true,
            _ if self.template.connect_wait.is_some() => false,
            Reason::NoDevice | Reason::ActionUnknown => true,
            Reason::NotConnected => self.is_no_member(channel).await,
            _ => false,
        };
        let error = CliError::from(error);
        if is_mistake {
            return Err(CliError::Local(error.exit(), format!("cannot forward to {action:?}: {error}")));
        }
        output::tell(&format!("rollcall: warning: cannot forward to {action:?} at the moment: {error}"));
        Ok(())
    }

    /// Returns whether the registry shows that the named device is not in the group.
    async fn is_no_member(&self, channel: &AuthorizedChannel) -> bool {
        let InvokeRequest { namespace, group, device_id, .. } = self.template.clone();
        let request = GetDeviceRequest { namespace, device_id, ..GetDeviceRequest::default() };
        match RegistryServiceClient::new(channel.clone()).get_device(request).await {
            Ok(found) => found
                .into_inner()
                .device
                .is_some_and(|it| !it.groups.is_empty() && !it.groups.contains(&group)),
            Err(status) => status.code() == Code::NotFound,
        }
    }

    /// Opens a tunnel to `action`. If the timeout passes without capacity, returns the last refusal.
    pub(super) async fn open(&self, action: &str) -> Result<Tunnel, CallError> {
        let began = Instant::now();
        let left = || self.timeout.saturating_sub(began.elapsed());
        // Do not overtake waiting connections. They leave the queue in time, because they began earlier.
        let has_queue = self.queue.try_lock().is_err();
        let mut turn = if has_queue { Some(self.queue.lock().await) } else { None };
        let mut backoff = MIN_BACKOFF;
        loop {
            // A late attempt still needs the time to get a refusal that names the limit.
            let error = match self.attempt(action, left().max(self.timeout.min(MAX_BACKOFF))).await {
                Err(error) if is_at_limit(&error) => error,
                result => return result,
            };
            self.waiting.print(&format!("waiting to open a tunnel: {}", error.message));
            let wait = async {
                match turn {
                    None => turn = Some(self.queue.lock().await),
                    Some(_) => drop(timeout(backoff, self.closed.notified()).await),
                }
            };
            if timeout(left(), wait).await.is_err() || left().is_zero() {
                return Err(error);
            }
            backoff = MAX_BACKOFF.min(2 * backoff);
        }
    }

    async fn attempt(&self, action: &str, within: Duration) -> Result<Tunnel, CallError> {
        let mut opening = pin!(self.client.tunnel(self.request(action, within)));
        if let Ok(result) = timeout(SLOW_ATTEMPT, &mut opening).await {
            return result;
        }
        self.waiting.print(
            "waiting to open a tunnel: the device or its target is slow, or the device is at capacity (see \
             --tunnel-capacity of rollcall-agent)",
        );
        opening.await
    }

    /// Lets the first waiting connection retry.
    pub(super) fn tunnel_closed(&self) {
        self.closed.notify_one();
    }
}

fn is_at_limit(error: &CallError) -> bool {
    use Reason::{DeviceBusy, Overloaded, QueueFull, RateLimited};
    error.outcome == Outcome::NotExecuted
        && matches!(error.reason, DeviceBusy | QueueFull | RateLimited | Overloaded)
}
