//! Opens tunnels, and waits for capacity if the device has none.
//!
//! A node queues only a few calls, and none for a device's tunnel capacity. Refused connections
//! therefore queue here. One of them retries for each tunnel of this process that closes. Capacity that
//! other callers free is found by guessing: one connection retries at intervals, and each guess that
//! succeeds allows two more.

use std::{pin::pin, time::Duration};

use rollcall_proto::{
    api::{
        GetDeviceRequest, InvokeRequest, ListDevicesRequest, Outcome, Reason,
        registry_service_client::RegistryServiceClient,
    },
    client::{CallError, Client, ReplyStream, TunnelWriter},
};
use rollcall_session::stream;
use rollcall_transport::AuthorizedChannel;
use tokio::{
    sync::{Mutex, Semaphore},
    time::{Instant, sleep, timeout},
};
use tonic::Code;

use crate::cli::{
    CliError, format, output,
    permissions::{may, who_am_i},
};

const GUESS_INTERVAL: Duration = Duration::from_millis(500);
/// The shortest timeout of a late attempt, which still needs the time for a refusal that names the limit.
const LATE_ATTEMPT: Duration = Duration::from_secs(2);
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
            output::print_stderr(&format!("rollcall: {message}"));
        }
    }
}

/// Why a waiting connection retries.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Turn {
    Vacancy,
    Guess,
}

pub(super) struct Opener {
    client: Client,
    /// The opening call, without its action.
    template: InvokeRequest,
    timeout: Duration,
    /// Held by the connection that retries next. Tokio's mutex is fair.
    queue: Mutex<()>,
    vacancies: Semaphore,
    guesses: Semaphore,
    waiting: Notice,
}

impl Opener {
    pub(super) fn new(client: Client, template: InvokeRequest, timeout: Duration) -> Self {
        Self {
            client,
            template,
            timeout,
            queue: Mutex::default(),
            vacancies: Semaphore::new(0),
            guesses: Semaphore::new(0),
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
            Reason::InvalidArgument | Reason::PermissionDenied | Reason::Unauthenticated => true,
            _ if self.template.connect_wait.is_some() => false,
            Reason::ActionUnknown => true,
            Reason::NoDevice => !self.template.device_id.is_empty() || self.has_no_match(channel).await,
            Reason::NotConnected => self.is_no_member(channel).await,
            _ => false,
        };
        let error = CliError::from(error);
        if is_mistake {
            return Err(CliError::Local(error.exit(), format!("cannot forward to {action:?}: {error}")));
        }
        output::print_stderr(&format!(
            "rollcall: warning: cannot forward to {action:?} at the moment: {error}"
        ));
        Ok(())
    }

    /// Returns whether the registry shows that no device matches, not even an offline one.
    async fn has_no_match(&self, channel: &AuthorizedChannel) -> bool {
        let InvokeRequest { namespace, group, labels, .. } = self.template.clone();
        if !who_am_i(channel.clone()).await.is_ok_and(|caller| may(&caller, "read", &namespace, Some(&group)))
        {
            return false;
        }
        let request = ListDevicesRequest { namespace, group, labels, page_size: 1, ..Default::default() };
        let page = RegistryServiceClient::new(channel.clone()).list_devices(request).await;
        page.is_ok_and(|page| page.get_ref().devices.is_empty() && page.get_ref().next_page_token.is_empty())
    }

    /// Returns whether the registry shows that the named device is not in the group.
    async fn is_no_member(&self, channel: &AuthorizedChannel) -> bool {
        let InvokeRequest { namespace, group, device_id, .. } = self.template.clone();
        // Nodes report refused requests as a problem, and the device may be in any group.
        if !who_am_i(channel.clone()).await.is_ok_and(|caller| may(&caller, "read", &namespace, None)) {
            return false;
        }
        let request = GetDeviceRequest { namespace, device_id, ..GetDeviceRequest::default() };
        match RegistryServiceClient::new(channel.clone()).get_device(request).await {
            Ok(found) => found
                .into_inner()
                .device
                .is_some_and(|it| !it.groups.is_empty() && !it.groups.contains(&group)),
            Err(status) => status.code() == Code::NotFound,
        }
    }

    /// Opens a tunnel to `action`. Returns the last refusal if the timeout passes without capacity, or if
    /// `abandoned` resolves during the wait.
    pub(super) async fn open(&self, action: &str, abandoned: impl Future) -> Result<Tunnel, CallError> {
        let began = Instant::now();
        let left = || self.timeout.saturating_sub(began.elapsed());
        let mut abandoned = pin!(abandoned);
        let mut turn = None;
        loop {
            let error = match self.attempt(action, left().max(self.timeout.min(LATE_ATTEMPT))).await {
                Ok(tunnel) if turn == Some(Turn::Guess) => {
                    self.release(&self.guesses, 2);
                    return Ok(tunnel);
                }
                Err(error) if is_temporary(&error) && !left().is_zero() => error,
                result => return result,
            };
            self.waiting.print(&format!("waiting to open a tunnel: {}", error.message));
            tokio::select! {
                biased;
                _ = timeout(left(), &mut abandoned) => return Err(error),
                next = self.next_turn() => turn = Some(next),
            }
        }
    }

    async fn next_turn(&self) -> Turn {
        let _first = self.queue.lock().await;
        let (permit, turn) = tokio::select! {
            biased;
            Ok(permit) = self.vacancies.acquire() => (permit, Turn::Vacancy),
            Ok(permit) = self.guesses.acquire() => (permit, Turn::Guess),
            () = sleep(GUESS_INTERVAL) => return Turn::Guess,
        };
        permit.forget();
        turn
    }

    /// Lets `count` connections retry, unless none is waiting.
    fn release(&self, turns: &Semaphore, count: usize) {
        if self.queue.try_lock().is_err() {
            turns.add_permits(count);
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
        self.release(&self.vacancies, 1);
    }
}

fn is_temporary(error: &CallError) -> bool {
    use Reason::{
        DeviceBusy, HolderDraining, HolderFenced, IssuerUnavailable, Overloaded, QueueFull, RateLimited,
        StaleRoute,
    };
    error.outcome == Outcome::NotExecuted
        && matches!(
            error.reason,
            DeviceBusy
                | QueueFull
                | RateLimited
                | Overloaded
                | HolderDraining
                | HolderFenced
                | StaleRoute
                | IssuerUnavailable
        )
}
