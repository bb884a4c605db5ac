//! Test devices based on the real agent: in-process with instrumented handlers, or as a subprocess.

use std::{
    ffi::OsString,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::SeqCst},
    },
    time::Duration,
};

use anyhow::bail;
use bytes::Bytes;
use rollcall_agent::{
    Access, Agent, AgentHandle, AgentState, Call, ConnectionStats, EmitError, Event, HandlerError, Reply,
};

use tokio::sync::watch;

use crate::{
    Process, Scratch, binaries,
    history::{Journal, Observation},
    limits,
    wait::{wait_for_count, wait_until},
};

/// The metadata entry that delays the failure of the action `fail`.
pub(crate) const FAIL_AFTER_MS: &str = "fail-after-ms";

/// Handler counters of a test device.
#[derive(Debug, Default)]
struct Counts {
    started: AtomicUsize,
    running: AtomicUsize,
    peak_running: AtomicUsize,
    dropped: AtomicUsize,
}

/// Builds an in-process device with these actions:
///
/// - `echo` returns the payload.
/// - `sleep` sleeps for the number of milliseconds in the payload.
/// - `blob` returns the number of bytes given in the payload.
/// - `fail` fails with the payload as its message, after the delay in the metadata entry `fail-after-ms`.
#[derive(Debug, Clone)]
pub struct DeviceBuilder {
    device_id: String,
    groups: Vec<String>,
    labels: Vec<(String, String)>,
    capacity: u32,
    journal: Option<Arc<Journal>>,
    access: Access,
    sleep_alias: Option<&'static str>,
}

impl DeviceBuilder {
    /// Creates a builder for a device with a capacity of 1.
    pub fn new(device_id: &str, group: &str) -> Self {
        Self {
            device_id: device_id.into(),
            groups: vec![group.into()],
            labels: Vec::new(),
            capacity: 1,
            journal: None,
            access: Access::default(),
            sleep_alias: None,
        }
    }

    #[must_use]
    pub fn label(mut self, key: &str, value: &str) -> Self {
        self.labels.push((key.into(), value.into()));
        self
    }

    /// Sets the device's credentials.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.access = access;
        self
    }

    /// Sets the maximum number of concurrent calls.
    #[must_use]
    pub fn capacity(mut self, calls: u32) -> Self {
        self.capacity = calls;
        self
    }

    /// Also offers `sleep` under the name `action`.
    #[must_use]
    pub(crate) fn sleep_alias(mut self, action: &'static str) -> Self {
        self.sleep_alias = Some(action);
        self
    }

    /// Records the device's sessions and executions in `journal`.
    #[must_use]
    pub fn journal(mut self, journal: &Arc<Journal>) -> Self {
        self.journal = Some(journal.clone());
        self
    }

    /// Starts the agent, and waits until it is attached to one of these servers.
    pub async fn attach(self, servers: &[String]) -> anyhow::Result<TestDevice> {
        let device = self.start(servers);
        device.attached(limits::SPREAD_TIMEOUT).await?;
        Ok(device)
    }

    /// Starts the agent without waiting for it.
    pub fn start(self, servers: &[String]) -> TestDevice {
        let counts = Arc::new(Counts::default());
        let mut agent = Agent::builder(servers.to_vec())
            .in_order()
            .access(self.access)
            .device(self.device_id.clone())
            .capacity(self.capacity);
        for group in &self.groups {
            agent = agent.group(group);
        }
        for (key, value) in &self.labels {
            agent = agent.label(key, value);
        }
        let process = self.journal.as_ref().map_or(0, |journal| journal.process());
        let agent = [
            ("echo", Action::Echo),
            ("sleep", Action::Sleep),
            ("blob", Action::Blob),
            ("fail", Action::Fail),
        ]
        .into_iter()
        .chain(self.sleep_alias.map(|name| (name, Action::Sleep)))
        .fold(agent, |agent, (name, action)| {
            let (counts, journal) = (counts.clone(), self.journal.clone());
            agent.action(name, move |call: Call| {
                let running = Running::begin(&counts, process, &call, journal.clone());
                action.run(call, running)
            })
        });
        let agent = agent.start();
        if let Some(journal) = self.journal {
            tokio::spawn(record_sessions(journal, self.device_id.clone(), agent.state()));
        }
        TestDevice { device_id: self.device_id, agent, counts }
    }
}

/// A guard that counts a running handler, and counts it as dropped if it does not complete.
struct Running {
    counts: Arc<Counts>,
    journal_entry: Option<(Arc<Journal>, usize)>,
    ended: bool,
}

/// Records the agent's sessions, and the periods without a session, until the agent stops.
async fn record_sessions(journal: Arc<Journal>, device_id: String, mut state: watch::Receiver<AgentState>) {
    let (mut requested_at, mut newest, mut away_since) = (journal.now(), 0, None);
    journal.saw(&device_id, requested_at, Observation::MaybeOpened);
    while state.changed().await.is_ok() {
        let now = state.borrow_and_update().clone();
        if !now.is_attached() {
            // The time before the first session does not count as an absence.
            away_since = away_since.or((newest > 0).then(|| journal.now()));
        } else if let Some(from) = away_since.take() {
            journal.was_away(&device_id, from);
        }
        match now {
            AgentState::Attached { epoch, .. } if epoch != newest => {
                newest = epoch;
                journal.saw(&device_id, requested_at, Observation::Opened(epoch));
                requested_at = journal.now();
            }
            _ => {}
        }
    }
}

impl Running {
    fn begin(counts: &Arc<Counts>, process: u64, call: &Call, journal: Option<Arc<Journal>>) -> Self {
        counts.started.fetch_add(1, SeqCst);
        let now = counts.running.fetch_add(1, SeqCst) + 1;
        counts.peak_running.fetch_max(now, SeqCst);
        let journal_entry = journal.map(|journal| {
            let number = journal.started(&call.device_id, process, &call.request_id, call.epoch);
            (journal, number)
        });
        Self { counts: counts.clone(), journal_entry, ended: false }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.counts.running.fetch_sub(1, SeqCst);
        if let Some((journal, number)) = &self.journal_entry {
            journal.finished(*number);
        }
        if !self.ended {
            self.counts.dropped.fetch_add(1, SeqCst);
        }
    }
}

#[derive(Debug, Clone, Copy)]
enum Action {
    Echo,
    Sleep,
    Blob,
    Fail,
}

impl Action {
    async fn run(self, call: Call, mut running: Running) -> Result<Reply, HandlerError> {
        let answer = self.answer(call).await;
        running.ended = true;
        answer
    }

    async fn answer(self, call: Call) -> Result<Reply, HandlerError> {
        let text = String::from_utf8_lossy(&call.payload).into_owned();
        match self {
            Self::Echo => Ok(Reply::from(call.payload).content_type(call.content_type)),
            Self::Sleep => {
                tokio::time::sleep(Duration::from_millis(text.parse()?)).await;
                Ok(Reply::from(call.payload))
            }
            Self::Blob => Ok(Reply::from(Bytes::from(vec![b'b'; text.parse()?]))),
            Self::Fail => {
                if let Some(millis) = call.metadata.get(FAIL_AFTER_MS) {
                    tokio::time::sleep(Duration::from_millis(millis.parse()?)).await;
                }
                Err(HandlerError::new(text))
            }
        }
    }
}

/// A device that runs the agent library in the test process.
#[derive(Debug)]
pub struct TestDevice {
    pub device_id: String,
    agent: AgentHandle,
    counts: Arc<Counts>,
}

impl TestDevice {
    pub fn state(&self) -> AgentState {
        self.agent.state().borrow().clone()
    }

    /// Waits until the device is attached, and returns the holder's name and the epoch.
    pub async fn attached(&self, max_wait: Duration) -> anyhow::Result<(String, u64)> {
        wait_until(&format!("{} is attached", self.device_id), max_wait, async || match self.state() {
            AgentState::Attached { node, epoch } => Ok((node, epoch)),
            other => bail!("agent state is {other:?}"),
        })
        .await
    }

    /// Returns whether the device attaches within `max_wait`.
    pub async fn is_attached_within(&self, max_wait: Duration) -> bool {
        matches!(tokio::time::timeout(max_wait, self.agent.attached()).await, Ok(Ok(())))
    }

    pub fn stats(&self) -> ConnectionStats {
        self.agent.stats()
    }

    /// Returns the number of handlers started so far.
    pub fn started(&self) -> usize {
        self.counts.started.load(SeqCst)
    }

    /// Returns the number of running handlers.
    pub fn running(&self) -> usize {
        self.counts.running.load(SeqCst)
    }

    /// Returns the peak number of concurrent handlers.
    pub fn peak_concurrency(&self) -> usize {
        self.counts.peak_running.load(SeqCst)
    }

    /// Returns the number of handlers dropped before completion.
    pub fn dropped(&self) -> usize {
        self.counts.dropped.load(SeqCst)
    }

    /// Waits until exactly `handlers` handlers are running.
    pub async fn runs(&self, handlers: usize) -> anyhow::Result<()> {
        let what = format!("{} runs {handlers} handlers", self.device_id);
        wait_for_count(&what, || self.running(), |running| running == handlers).await
    }

    /// Waits until at least `handlers` handlers have started, including completed ones.
    pub async fn starts(&self, handlers: usize) -> anyhow::Result<()> {
        let what = format!("{} has started {handlers} handlers", self.device_id);
        wait_for_count(&what, || self.started(), |started| started >= handlers).await
    }

    /// Publishes an event to subscribers.
    pub fn emit(&self, topic: &str, event: impl Into<Event>) -> Result<(), EmitError> {
        self.agent.emit(topic, event)
    }

    /// Detaches the device and waits for the agent to stop.
    pub async fn shutdown(self) {
        self.agent.shutdown().await;
    }
}

/// A `rollcall-agent` process.
#[derive(Debug)]
pub struct AgentProcess {
    pub process: Process,
}

impl AgentProcess {
    /// Starts `rollcall-agent` for the device `device_id` in `group`. Each element of `actions` has
    /// the form `NAME=HANDLER`.
    pub async fn start(
        scratch: &Scratch,
        servers: &[String],
        device_id: &str,
        group: &str,
        actions: &[&str],
    ) -> anyhow::Result<Self> {
        Self::start_with(scratch, servers, device_id, group, actions, &[]).await
    }

    /// Like [`Self::start`], with the additional flags in `more`.
    pub async fn start_with(
        scratch: &Scratch,
        servers: &[String],
        device_id: &str,
        group: &str,
        actions: &[&str],
        more: &[&str],
    ) -> anyhow::Result<Self> {
        let mut arguments: Vec<OsString> = vec!["--server".into(), servers.join(",").into()];
        arguments.extend(["--device-id".into(), device_id.into(), "--group".into(), group.into()]);
        for action in actions {
            arguments.extend(["--action".into(), action.into()]);
        }
        arguments.extend(more.iter().map(OsString::from));
        let log = scratch.path().join(format!("agent-{device_id}.log"));
        let process = Process::spawn(device_id, &binaries().await?.agent, &arguments, &log)?;
        Ok(Self { process })
    }
}
