//! Controls a node process under test and provides clients for its listeners.

use std::{
    ffi::OsStr,
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    path::{Path, PathBuf},
    process::ExitStatus,
    sync::atomic::{AtomicU32, Ordering},
    time::Duration,
};

use anyhow::{Context, bail, ensure};
use parking_lot::Mutex;
use rollcall_agent::Access;
use rollcall_proto::api::InvokeRequest;
use rollcall_registry::faults::Failpoint;
use rustix::process::Signal;
use serde_json::Value;

use crate::{
    Api, Binaries, PendingCall, Process, clients::http, faults::switches::FaultFile, host::ports::PortBlock,
    limits, wait_until,
};

/// A node's IP address and its four listener ports.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Addresses {
    /// 127.0.0.1, or the node's address in its network namespace.
    pub host: Ipv4Addr,
    /// The port for callers.
    pub api: u16,
    /// The port for devices.
    pub device: u16,
    /// The port for other nodes.
    pub peer: u16,
    /// The port for health checks and metrics.
    pub http: u16,
}

impl Addresses {
    /// Returns the addresses of the node with the zero-based index `number`.
    pub(crate) fn of_node(ports: &PortBlock, number: u16) -> anyhow::Result<Self> {
        let port = |offset| ports.port(number * 4 + offset);
        Ok(Self {
            host: Ipv4Addr::LOCALHOST,
            api: port(0)?,
            device: port(1)?,
            peer: port(2)?,
            http: port(3)?,
        })
    }
}

/// The state in which the harness expects a node's process to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Wanted {
    Running,
    Paused,
    Ended,
}

/// A gateway node, running or not.
#[derive(Debug)]
pub struct Node {
    pub name: String,
    pub addresses: Addresses,
    pub data_dir: PathBuf,
    flags: Vec<String>,
    logs: PathBuf,
    program: PathBuf,
    namespace: Option<String>,
    bypass_address: Option<Ipv4Addr>,
    access: Option<Access>,
    /// CLI flags that present the operator's certificate.
    pub(crate) operator: Vec<String>,
    faults: Option<FaultFile>,
    variables: Vec<(&'static str, String)>,
    boots: AtomicU32,
    running: Mutex<Option<(Process, Wanted)>>,
    /// The log of an earlier process that panicked.
    panicked: Mutex<Option<PathBuf>>,
}

/// The parameters of `Node::new`.
#[derive(Debug)]
pub(crate) struct NodePlan<'a> {
    pub(crate) name: &'a str,
    pub(crate) addresses: Addresses,
    pub(crate) data_dir: PathBuf,
    pub(crate) flags: Vec<String>,
    pub(crate) logs: PathBuf,
    pub(crate) namespace: Option<String>,
    pub(crate) bypass_address: Option<Ipv4Addr>,
    pub(crate) access: Option<Access>,
    pub(crate) operator: Vec<String>,
    pub(crate) faults: Option<FaultFile>,
    pub(crate) variables: Vec<(&'static str, String)>,
}

impl Node {
    pub(crate) fn new(plan: NodePlan<'_>, binaries: &Binaries) -> Self {
        Self {
            name: plan.name.to_owned(),
            addresses: plan.addresses,
            data_dir: plan.data_dir,
            flags: plan.flags,
            logs: plan.logs,
            program: binaries.rollcall.clone(),
            namespace: plan.namespace,
            bypass_address: plan.bypass_address,
            access: plan.access,
            operator: plan.operator,
            faults: plan.faults,
            variables: plan.variables,
            boots: AtomicU32::new(0),
            running: Mutex::new(None),
            panicked: Mutex::new(None),
        }
    }

    /// Returns a stopped copy of this node with different addresses.
    pub(crate) fn moved_to(&self, addresses: Addresses) -> Self {
        Self {
            name: self.name.clone(),
            addresses,
            data_dir: self.data_dir.clone(),
            flags: self.flags.clone(),
            logs: self.logs.clone(),
            program: self.program.clone(),
            namespace: self.namespace.clone(),
            bypass_address: self.bypass_address,
            access: self.access.clone(),
            operator: self.operator.clone(),
            faults: self.faults.clone(),
            variables: self.variables.clone(),
            boots: AtomicU32::new(self.boots.load(Ordering::Relaxed)),
            running: Mutex::new(None),
            panicked: Mutex::new(None),
        }
    }

    /// Starts the process without waiting for it to become ready.
    pub fn start(&self) -> anyhow::Result<()> {
        self.start_with(&[])
    }

    /// Starts the process with these additional flags, for this start only.
    pub fn start_with(&self, more: &[&str]) -> anyhow::Result<()> {
        self.start_program(&self.program, more)
    }

    /// Like `start_with`, but runs a different binary, such as an earlier release.
    pub fn start_program(&self, program: &Path, more: &[&str]) -> anyhow::Result<()> {
        let mut running = self.running.lock();
        if let Some((process, _)) = running.as_mut() {
            ensure!(process.ended()?.is_some(), "{} is already running", self.name);
            if has_panicked(process) {
                self.panicked.lock().get_or_insert_with(|| process.log().to_path_buf());
            }
        }
        let boot = self.boots.fetch_add(1, Ordering::Relaxed) + 1;
        let log = self.logs.join(format!("{}.boot-{boot}.log", self.name));
        let mut flags = self.arguments();
        flags.extend(more.iter().map(|flag| (*flag).to_owned()));
        let process = match &self.namespace {
            None => Process::spawn_with(&self.name, program, &flags, &log, &self.variables())?,
            Some(namespace) => {
                // `ip netns exec` execs the binary, so the process id is the node's.
                let program = program.display().to_string();
                let arguments = ["netns".to_owned(), "exec".to_owned(), namespace.clone(), program];
                let arguments = [&arguments[..], &flags].concat();
                let ip = crate::tool("ip").context("ip is missing")?;
                Process::spawn_with(&self.name, &ip, &arguments, &log, &self.variables())?
            }
        };
        *running = Some((process, Wanted::Running));
        Ok(())
    }

    fn variables(&self) -> Vec<(&'static str, &OsStr)> {
        let planned = self.variables.iter().map(|(name, value)| (*name, OsStr::new(value)));
        planned.chain(self.faults.as_ref().map(FaultFile::variable)).collect()
    }

    /// Enables exactly the failpoints in `on` and, if the node is running, waits for its
    /// acknowledgement.
    pub async fn switch(&self, on: &[Failpoint]) -> anyhow::Result<()> {
        let faults = self
            .faults
            .as_ref()
            .with_context(|| format!("{} was started without failpoint support", self.name))?;
        faults.write(on)?;
        if self.is_running() {
            faults.acknowledged(on).await.with_context(|| format!("node {}", self.name))?;
        }
        Ok(())
    }

    /// Returns the command-line arguments, excluding the binary.
    pub fn arguments(&self) -> Vec<String> {
        let Addresses { host, api, device, peer, http } = self.addresses;
        let data_dir = self.data_dir.display().to_string();
        let mut arguments =
            ["serve", "--name", &self.name, "--data-dir", &data_dir].map(str::to_owned).to_vec();
        for (flag, port) in
            [("--api-addr", api), ("--device-addr", device), ("--peer-addr", peer), ("--http-addr", http)]
        {
            arguments.extend([flag.to_owned(), format!("{host}:{port}")]);
        }
        arguments.extend(self.flags.iter().cloned());
        arguments
    }

    /// Returns the command-line arguments with the values of the `changed` flags replaced.
    pub fn arguments_with(&self, changed: &[(&str, &str)]) -> anyhow::Result<Vec<String>> {
        let mut arguments = self.arguments();
        for (flag, value) in changed {
            let at = arguments.iter().position(|argument| argument == flag);
            let at = at.with_context(|| format!("{} has no {flag} argument", self.name))?;
            arguments[at + 1] = (*value).to_owned();
        }
        Ok(arguments)
    }

    /// Kills the process with SIGKILL. Fails if it had already exited.
    pub fn kill9(&self) -> anyhow::Result<()> {
        self.with_process(|process, wanted| {
            if let Some(status) = process.ended()? {
                bail!("process had already exited: {status}\n{}", process.log_tail());
            }
            process.kill();
            *wanted = Wanted::Ended;
            Ok(())
        })
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn stop(&self) -> anyhow::Result<ExitStatus> {
        self.stop_within(limits::STOP_TIMEOUT).await
    }

    /// Like [`Self::stop`], with a custom timeout.
    pub async fn stop_within(&self, max_wait: Duration) -> anyhow::Result<ExitStatus> {
        self.send(Signal::TERM, Wanted::Ended)?;
        self.ended(max_wait).await
    }

    /// Waits for the process to exit, without signalling it.
    pub async fn ended(&self, max_wait: Duration) -> anyhow::Result<ExitStatus> {
        let mut taken = self.running.lock().take();
        let (process, wanted) = taken.as_mut().with_context(|| format!("{} was never started", self.name))?;
        let status = process.wait(max_wait).await;
        if status.is_ok() {
            *wanted = Wanted::Ended;
        }
        *self.running.lock() = taken;
        status
    }

    /// Pauses the process with SIGSTOP and waits until all of its threads have stopped.
    pub fn pause(&self) -> anyhow::Result<()> {
        self.with_process(|process, wanted| {
            process.pause()?;
            *wanted = Wanted::Paused;
            Ok(())
        })
    }

    /// Resumes the process (SIGCONT).
    pub fn resume(&self) -> anyhow::Result<()> {
        self.send(Signal::CONT, Wanted::Running)
    }

    /// Returns whether the process is running and not paused.
    pub fn is_running(&self) -> bool {
        let mut running = self.running.lock();
        let Some((process, wanted)) = running.as_mut() else { return false };
        *wanted == Wanted::Running && matches!(process.ended(), Ok(None))
    }

    pub fn pid(&self) -> anyhow::Result<u32> {
        self.with_process(|process, _| Ok(process.pid()))
    }

    /// Waits until the log contains `text`, and returns the whole log. Nodes log from a separate
    /// thread, so a line can appear after the response that it describes.
    pub async fn logged(&self, text: &str) -> anyhow::Result<String> {
        wait_until(&format!("{} logs {text:?}", self.name), limits::SPREAD_TIMEOUT, async || {
            let log = self.output()?;
            ensure!(log.contains(text), "{log}");
            Ok(log)
        })
        .await
    }

    /// Stops the node and returns its complete log, for asserting that something was not logged.
    pub async fn stop_for_log(&self) -> anyhow::Result<String> {
        let status = self.stop().await?;
        ensure!(status.success(), "{} exited with {status}", self.name);
        self.output()
    }

    /// Returns the output of the latest process so far. Use [`logged`](Self::logged) to wait for a
    /// line.
    pub fn output(&self) -> anyhow::Result<String> {
        self.with_process(|process, _| Ok(process.output()))
    }

    /// Returns the size of the latest process's log.
    pub fn log_bytes(&self) -> anyhow::Result<u64> {
        self.with_process(|process, _| Ok(fs::metadata(process.log())?.len()))
    }

    /// Returns the log directory, which has one file per start.
    pub fn logs(&self) -> &Path {
        &self.logs
    }

    /// Returns an API client with a new connection.
    pub fn api(&self) -> anyhow::Result<Api> {
        Api::at(&self.name, &self.api_url(), &self.access.clone().unwrap_or_default())
    }

    /// Starts a call through this node in a background task.
    pub fn start_call(&self, request: InvokeRequest) -> anyhow::Result<PendingCall> {
        let api = self.api()?;
        Ok(tokio::spawn(async move { api.call(request).await }))
    }

    /// Returns an API client that is exempt from port blocking. See
    /// [`crate::Network::bypass_address`].
    pub(crate) fn api_bypassing_faults(&self) -> anyhow::Result<Api> {
        Api::from_address(
            self.bypass_address(),
            &self.name,
            &self.api_url(),
            &self.access.clone().unwrap_or_default(),
        )
    }

    fn url(&self, port: u16) -> String {
        let scheme = if self.access.is_some() { "https" } else { "http" };
        format!("{scheme}://{}:{port}", self.addresses.host)
    }

    /// Sends SIGHUP, which makes the node reload its files.
    pub fn hang_up(&self) -> anyhow::Result<()> {
        self.send(Signal::HUP, Wanted::Running)
    }

    pub fn api_url(&self) -> String {
        self.url(self.addresses.api)
    }

    pub fn device_url(&self) -> String {
        self.url(self.addresses.device)
    }

    /// Returns the source address that is exempt from port blocking. See
    /// [`crate::Network::bypass_address`].
    pub(crate) fn bypass_address(&self) -> Option<IpAddr> {
        self.bypass_address.map(IpAddr::V4)
    }

    pub fn device_socket(&self) -> SocketAddr {
        (self.addresses.host, self.addresses.device).into()
    }

    pub fn peer_addr(&self) -> String {
        format!("{}:{}", self.addresses.host, self.addresses.peer)
    }

    /// Sends a GET request to the HTTP listener and returns the status code and body.
    pub async fn get(&self, path: &str) -> anyhow::Result<(u16, String)> {
        let access = self.access.clone().unwrap_or_default();
        http::get(&format!("{}{path}", self.url(self.addresses.http)), &access).await
    }

    /// Calls `method`, such as `RegistryService/ListDevices`, with JSON over the Connect protocol.
    /// Returns the status code and body.
    pub async fn post_json(&self, method: &str, request: &Value) -> anyhow::Result<(u16, Value)> {
        let (url, access) = (self.url(self.addresses.api), self.access.clone().unwrap_or_default());
        let (status, body) =
            http::post(&format!("{url}/rollcall.v1.{method}"), request.to_string(), &access).await?;
        Ok((
            status,
            serde_json::from_str(&body).with_context(|| format!("response is not valid JSON: {body}"))?,
        ))
    }

    /// Scrapes `/metrics`.
    pub async fn metrics(&self) -> anyhow::Result<String> {
        let (status, page) = self.get("/metrics").await?;
        ensure!(status == 200, "{} returned status {status} for /metrics", self.name);
        Ok(page)
    }

    /// Fails if the process exited unexpectedly, or if it or an earlier process panicked.
    pub(crate) fn check_health(&self) -> anyhow::Result<()> {
        if let Some(log) = &*self.panicked.lock() {
            bail!("{} panicked before its restart: see {}", self.name, log.display());
        }
        let mut running = self.running.lock();
        let Some((process, wanted)) = running.as_mut() else { return Ok(()) };
        if let (Some(status), true) = (process.ended()?, *wanted != Wanted::Ended) {
            bail!("{} exited unexpectedly: {status}\n{}", self.name, process.log_tail());
        }
        ensure!(!has_panicked(process), "{} panicked: see {}", self.name, process.log().display());
        Ok(())
    }

    fn send(&self, signal: Signal, then: Wanted) -> anyhow::Result<()> {
        self.with_process(|process, wanted| {
            process.signal(signal)?;
            *wanted = then;
            Ok(())
        })
    }

    fn with_process<T>(
        &self,
        act: impl FnOnce(&mut Process, &mut Wanted) -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        let mut running = self.running.lock();
        let (process, wanted) =
            running.as_mut().with_context(|| format!("{} was never started", self.name))?;
        act(process, wanted).with_context(|| format!("node {}", self.name))
    }
}

fn has_panicked(process: &Process) -> bool {
    process.output().contains("panicked at")
}
