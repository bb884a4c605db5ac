//! The command-line interface of `rollcall-agent`.

mod call_port;
mod config_file;
mod device_id;
mod device_key;
mod label_file;
mod lines;
pub(crate) mod log;
pub(crate) mod variables;

use std::{
    collections::HashSet,
    env,
    ffi::OsString,
    future::{self, Future},
    io::{self, IsTerminal},
    path::PathBuf,
    pin::pin,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use anyhow::Context;
use clap::{ArgAction, Args, Command, CommandFactory, Parser, ValueEnum};
use futures::future::OptionFuture;
use rollcall_logging::LogStyle;
use rollcall_proto::{
    device::CloseCode,
    names::{self, Mistake},
};
use rollcall_session::limits::TUNNEL_CAPACITY;
use rollcall_transport::{Access, AccessFiles, HttpProxies, IdentityFiles, InvalidProxy, TlsError};
use tokio::runtime::{self, Handle, Runtime};

use self::{call_port::CallPort, label_file::LabelFile, lines::Lines};
#[cfg(unix)]
pub use crate::platform::first_process::{is_first_process, run_as_child};
use crate::{
    agent::{Agent, AgentHandle},
    core::url,
    enrolment::{EnrolError, Enrolment, enrol_again},
    handlers::{self, Chosen},
    limits, platform,
    state::StopReason,
};

const EXIT_CODES: &str = "\
Handlers:
  echo              Reply with the call's payload.
  exec:COMMAND      Run COMMAND without a shell (split into words as a shell would), with the
                    payload on standard input, and reply with its standard output. A non-zero exit
                    status is a device error that includes the end of the output. The process
                    gets SIGTERM if the call is cancelled or times out, and is killed 10 s later.
                    Background processes may keep running after it exits.
  http://HOST/PATH  POST the payload to the URL and reply with the response body. A status other
                    than 2xx is a device error.
  tcp:HOST:PORT     Connect each tunnel that `rollcall forward` opens to this address.
  pipe:COMMAND      Run COMMAND as for exec:, and connect a tunnel to its standard input and output.
                    The process is killed if the tunnel is cut. A non-zero exit status fails the
                    tunnel.
  block             For testing: block the thread shared by all handlers for the number of
                    milliseconds given in the payload.

Proxies:
  The agent tunnels through the HTTP proxy in https_proxy (for https:// servers), http_proxy (for
  http:// servers) or all_proxy, unless the server is on loopback or listed in no_proxy.

Exit codes:
  0  stopped by SIGTERM, SIGINT or Ctrl-C
  1  internal error
  2  invalid command line, environment, configuration file or device configuration, or a file
     that cannot be read or written
  3  permanently refused: the node rejected the device as malformed (INVALID)
  4  permanently refused: no common protocol version (VERSION); upgrade the agent or the cluster
  5  permanently refused: the device key was revoked
  6  permanently refused: the agent violated the protocol (PROTOCOL_ERROR)
All other failures (unreachable servers, rejected credentials, SUPERSEDED, overload) are retried
indefinitely, using the current contents of the credential files.

RUST_LOG, if set, overrides --log-level.";

/// Connects a device to a Rollcall cluster and handles its calls.
#[derive(Args)]
#[command(version, after_help = format!("{EXIT_CODES}{}", platform::HELP))]
pub struct Options {
    /// TOML file with options, named like the flags: `device_id = "board-1"`. Flags and environment
    /// variables override it. Relative paths in it start at its directory.
    #[arg(long, env = "ROLLCALL_AGENT_CONFIG", value_name = "PATH")]
    config: Option<PathBuf>,
    /// Comma-separated URLs of the nodes' device listeners, tried in random order.
    #[arg(long, env = "ROLLCALL_AGENT_SERVER", value_name = "URL", value_delimiter = ',', required = true)]
    server: Vec<String>,
    /// Device id, unique in its namespace (1 to 128 bytes). May contain the placeholders {serial}
    /// (of the board), {machine_id} and {hostname}.
    #[arg(long, env = "ROLLCALL_AGENT_DEVICE_ID", value_name = "ID", value_parser = device_id::parse)]
    device_id: String,
    /// Group to join (repeatable, 1 to 16). In the environment variable, separate groups with
    /// commas or newlines.
    #[arg(long, env = "ROLLCALL_AGENT_GROUP", value_name = "GROUP", value_parser = name, required = true)]
    group: Vec<String>,
    /// Namespace of the device.
    #[arg(long, env = "ROLLCALL_AGENT_NAMESPACE", value_name = "NAMESPACE", value_parser = name, default_value = "default")]
    namespace: String,
    /// Device label (repeatable, up to 32). In the environment variable, separate labels with
    /// commas or newlines.
    #[arg(long, env = "ROLLCALL_AGENT_LABEL", value_name = "KEY=VALUE", value_parser = pair)]
    label: Vec<(String, String)>,
    /// File with one KEY=VALUE on each line, which adds to and overrides --label. Changes take effect
    /// within seconds.
    #[arg(long, env = "ROLLCALL_AGENT_LABEL_FILE", value_name = "PATH")]
    label_file: Option<PathBuf>,
    /// Maximum number of concurrent calls (1 to 65,536).
    #[arg(long, env = "ROLLCALL_AGENT_CAPACITY", value_name = "CALLS", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=i64::from(limits::CAPACITY)))]
    capacity: u32,
    /// Maximum number of tunnels (up to 1,024), in addition to --capacity. With 0, each tunnel counts as a
    /// running call.
    #[arg(long, env = "ROLLCALL_AGENT_TUNNEL_CAPACITY", value_name = "TUNNELS", default_value_t = 64, value_parser = clap::value_parser!(u32).range(0..=i64::from(TUNNEL_CAPACITY)))]
    tunnel_capacity: u32,
    /// Action and its handler (repeatable). In the environment variable, put one action on each
    /// line.
    #[arg(long, env = "ROLLCALL_AGENT_ACTION", value_name = "NAME=HANDLER", value_parser = action, required_unless_present_any = ["emit_lines", "call_port"])]
    action: Vec<(String, Chosen)>,
    /// One line that describes an action to operators (repeatable). In the environment variable, put one
    /// description on each line.
    #[arg(long, env = "ROLLCALL_AGENT_DESCRIPTION", value_name = "ACTION=TEXT", value_parser = description)]
    description: Vec<(String, String)>,
    /// Publish each line of standard input as an event on this topic: `tail -F app.log |
    /// rollcall-agent ... --emit-lines log`.
    #[arg(long, env = "ROLLCALL_AGENT_EMIT_LINES", value_name = "TOPIC", value_parser = name)]
    emit_lines: Option<String>,
    /// Port on 127.0.0.1 through which any program on this machine can make HTTP calls as the device.
    #[arg(long, env = "ROLLCALL_AGENT_CALL_PORT", value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    call_port: Option<u16>,
    /// Limit in seconds for stopping after SIGTERM or SIGINT. Without it, running calls have until their
    /// deadlines. A second signal ends the wait.
    #[arg(long, env = "ROLLCALL_AGENT_GRACE_S", value_name = "SECONDS")]
    pub(crate) grace_s: Option<u64>,
    /// Interval between heartbeats, such as 2m. A long interval saves battery and traffic. The node
    /// limits it to its `max_heartbeat` setting. Defaults to the node's interval.
    #[arg(long, env = "ROLLCALL_AGENT_HEARTBEAT", value_name = "DURATION", value_parser = heartbeat)]
    heartbeat: Option<Duration>,
    /// Compress text replies of 1 KiB or more for callers that accept it.
    #[arg(long, env = "ROLLCALL_AGENT_COMPRESSION", value_name = "BOOL", default_value_t = true, action = ArgAction::Set)]
    compression: bool,
    /// PEM file with the CA certificates used to verify https:// servers. Defaults to the system's
    /// CAs.
    #[arg(long, env = "ROLLCALL_AGENT_CA", value_name = "PATH")]
    ca: Option<PathBuf>,
    /// PEM file with the device's client certificate.
    #[arg(long, env = "ROLLCALL_AGENT_CERT", value_name = "PATH", requires = "key")]
    cert: Option<PathBuf>,
    /// PEM file with the private key for --cert.
    #[arg(long, env = "ROLLCALL_AGENT_KEY", value_name = "PATH", requires = "cert")]
    pub(crate) key: Option<PathBuf>,
    /// File containing only the device's token. It is read again for each connection.
    #[arg(long, env = "ROLLCALL_AGENT_TOKEN_FILE", value_name = "PATH")]
    pub(crate) token_file: Option<PathBuf>,
    /// Directory for the device key. On first start, the agent generates the key and enrols it
    /// using --enrol-token-file.
    #[arg(long, env = "ROLLCALL_AGENT_KEY_DIR", value_name = "PATH", conflicts_with = "token_file")]
    pub(crate) key_dir: Option<PathBuf>,
    /// File containing only an enrolment token. It is read only if the device has no key that the
    /// cluster accepts.
    #[arg(long, env = "ROLLCALL_AGENT_ENROL_TOKEN_FILE", value_name = "PATH", requires = "key_dir")]
    pub(crate) enrol_token_file: Option<PathBuf>,
    /// Log format.
    #[arg(long, env = "ROLLCALL_AGENT_LOG_FORMAT", value_name = "FORMAT", default_value = "text")]
    log_format: LogFormat,
    /// Log level (error, warn, info, debug or trace), or a filter in tracing's syntax.
    #[arg(long, env = "ROLLCALL_AGENT_LOG_LEVEL", value_name = "LEVEL", default_value = "info")]
    log_level: String,
}

/// The output format of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl CommandFactory for Options {
    fn command() -> Command {
        Self::augment_args(Command::new("rollcall-agent"))
    }

    fn command_for_update() -> Command {
        Self::augment_args_for_update(Command::new("rollcall-agent"))
    }
}

impl Parser for Options {
    fn parse() -> Self {
        Self::try_parse().unwrap_or_else(|error| error.exit())
    }

    fn try_parse() -> Result<Self, clap::Error> {
        Self::try_parse_from(env::args_os())
    }

    fn parse_from<I, T>(words: I) -> Self
    where
        I: IntoIterator<Item = T>,
        T: Into<OsString> + Clone,
    {
        Self::try_parse_from(words).unwrap_or_else(|error| error.exit())
    }

    fn try_parse_from<I, T>(words: I) -> Result<Self, clap::Error>
    where
        I: IntoIterator<Item = T>,
        T: Into<OsString> + Clone,
    {
        variables::parse(words.into_iter().map(Into::into).collect(), |name| env::var_os(name))
    }
}

impl Options {
    /// Installs a global logger that writes to standard error. Logging never blocks: lines are
    /// dropped if standard error cannot keep up.
    ///
    /// # Errors
    /// Fails if the log filter is invalid or a global logger is already installed.
    pub fn log(&self) -> anyhow::Result<()> {
        let style = if io::stderr().is_terminal() { LogStyle::Coloured } else { LogStyle::Plain };
        log::install(self, io::stderr(), style)
    }

    fn access(&self) -> Result<Access, TlsError> {
        let own = self.cert.clone().zip(self.key.clone());
        let identity = own.map(|(certificate, key)| IdentityFiles { certificate, key });
        Access::load(AccessFiles { ca: self.ca.clone(), identity, token: self.token_file.clone() })
    }

    /// Reads the proxy variables, and checks those that apply to the configured servers.
    fn proxies(&self) -> Result<HttpProxies, InvalidProxy> {
        let proxies = HttpProxies::from_env();
        // Invalid servers are reported when the agent starts.
        for server in self.server.iter().filter_map(|server| url(server)?.parse::<http::Uri>().ok()) {
            if let Some(proxy) = proxies.select(&server)? {
                tracing::info!(%server, %proxy, "connecting through an HTTP proxy");
            }
        }
        Ok(proxies)
    }

    /// Returns a label or an action that is given twice, so that one of its values would be lost.
    fn repeated_name(&self) -> Option<(&'static str, &String)> {
        let labels = self.label.iter().map(|(key, _)| ("label", key));
        let actions = self.action.iter().map(|(name, _)| ("action", name));
        let descriptions = self.description.iter().map(|(action, _)| ("description of", action));
        let mut seen = HashSet::new();
        labels.chain(actions).chain(descriptions).find(|name| !seen.insert(*name))
    }

    /// Logs the actions whose programs cannot be run. Returns false if that leaves the agent with
    /// nothing to do.
    fn check_programs(&self) -> bool {
        let mut has_work = self.emit_lines.is_some() || self.call_port.is_some() || self.action.is_empty();
        for (action, handler) in &self.action {
            match &handler.unavailable {
                Some(error) => {
                    tracing::error!(action, %error, "calls of this action fail until its program can be run")
                }
                None => has_work = true,
            }
        }
        has_work
    }

    /// Returns the enrolment settings if `--key-dir` is set.
    fn enrolment(&self) -> Option<Enrolment> {
        Some(Enrolment {
            folder: self.key_dir.clone()?,
            token: self.enrol_token_file.clone(),
            namespace: self.namespace.clone(),
            device_id: self.device_id.clone(),
        })
    }

    fn start(&self, access: Access, handlers: Option<Handle>, label_file: Option<&LabelFile>) -> AgentHandle {
        let has_tunnels = self.action.iter().any(|(_, chosen)| chosen.is_tunnel);
        let mut agent = Agent::builder(&self.server)
            .access(access)
            .device(&self.device_id)
            .namespace(&self.namespace)
            .compression(self.compression)
            .capacity(self.capacity)
            .tunnel_capacity(if has_tunnels { self.tunnel_capacity } else { 0 });
        if let Some(runtime) = handlers {
            agent = agent.handlers_on(runtime);
        }
        if let Some(interval) = self.heartbeat {
            agent = agent.heartbeat(interval);
        }
        for group in &self.group {
            agent = agent.group(group);
        }
        let from_file = label_file.into_iter().flat_map(|file| file.labels.clone());
        for (key, value) in self.label.iter().cloned().chain(from_file) {
            agent = agent.label(key, value);
        }
        for (name, handler) in &self.action {
            agent = agent.any_action(name.clone(), Arc::clone(&handler.handler));
        }
        for (action, description) in &self.description {
            agent = agent.describe(action, description);
        }
        agent.start()
    }
}

/// A dedicated runtime for handlers, so that a blocked handler cannot stall the connection.
struct Handlers(Option<Runtime>);

impl Handlers {
    /// Starts the runtime if one of the `actions` may block. Otherwise handlers share the connection's
    /// runtime, which saves two thread switches per call.
    fn start(actions: &[(String, Chosen)]) -> std::io::Result<Self> {
        if !actions.iter().any(|(_, handler)| handler.blocks) {
            return Ok(Self(None));
        }
        let mut runtime = runtime::Builder::new_multi_thread();
        runtime.worker_threads(limits::HANDLER_THREADS).thread_name("handlers").enable_all();
        runtime.build().map(|runtime| Self(Some(runtime)))
    }

    fn handle(&self) -> Option<Handle> {
        self.0.as_ref().map(|runtime| runtime.handle().clone())
    }
}

impl Drop for Handlers {
    fn drop(&mut self) {
        // A blocked handler must not prevent the process from exiting.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs `rollcall-agent` with this process's arguments, and returns its exit code.
///
/// # Errors
/// Fails if the signal handlers or the handler runtime cannot be set up.
pub fn run_process() -> anyhow::Result<ExitCode> {
    platform::supervise().map_or_else(run_in_foreground, Ok)
}

// One thread is enough for a connection, and avoids waking a second one for each call. Handlers
// that may block get their own thread.
#[tokio::main(flavor = "current_thread")]
async fn run_in_foreground() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if let Err(error) = options.log() {
        eprintln!("error: invalid log level: {error}");
        return Ok(ExitCode::from(2));
    }
    run(options, platform::stop_signal().context("failed to install the signal handlers")?).await
}

/// Runs the agent until `signal` resolves or the agent stops permanently, and returns the process's
/// exit code.
///
/// # Errors
/// Fails if the handler runtime cannot be started.
pub async fn run(options: Options, signal: impl Future<Output = &'static str>) -> anyhow::Result<ExitCode> {
    let ended = run_until(options, signal).await;
    log::finish();
    ended
}

async fn run_until(options: Options, signal: impl Future<Output = &'static str>) -> anyhow::Result<ExitCode> {
    let grace = options.grace_s.map(Duration::from_secs);
    if let Some((option, name)) = options.repeated_name() {
        tracing::error!("the {option} {} is given twice", names::quoted(name));
        return Ok(ExitCode::from(2));
    }
    if !options.check_programs() {
        tracing::error!("exiting because no action has a program that can be run");
        return Ok(ExitCode::from(2));
    }
    let proxies = match options.proxies() {
        Ok(proxies) => proxies,
        Err(error) => {
            tracing::error!(%error, "invalid proxy configuration");
            return Ok(ExitCode::from(2));
        }
    };
    let plain = match options.access() {
        Ok(access) => access.with_proxies(proxies),
        Err(error) => {
            tracing::error!(%error, "failed to load the certificates or the token");
            return Ok(ExitCode::from(2));
        }
    };
    let mut call_port = match OptionFuture::from(options.call_port.map(CallPort::bind)).await.transpose() {
        Ok(port) => port,
        Err(error) => {
            tracing::error!(%error, port = options.call_port, "failed to listen on --call-port");
            return Ok(ExitCode::from(2));
        }
    };
    let mut signal = pin!(signal);
    let enrolment = options.enrolment();
    let access = match &enrolment {
        None => plain.clone(),
        Some(enrolment) => tokio::select! {
            name = &mut signal => {
                tracing::info!(signal = name, "stopping before the device was enrolled");
                return Ok(ExitCode::SUCCESS);
            }
            enrolled = device_key::enrol(&options.server, &plain, enrolment) => match enrolled {
                Ok(access) => access,
                Err(error) => {
                    tracing::error!(%error, "failed to enrol the device");
                    return Ok(ExitCode::from(2));
                }
            },
        },
    };
    let handlers = Handlers::start(&options.action).context("failed to start the handler runtime")?;
    let mut lines = options.emit_lines.clone().map(Lines::read);
    let open_labels = |path| LabelFile::open(path, options.label.iter().cloned().collect());
    let mut label_file = OptionFuture::from(options.label_file.clone().map(open_labels)).await;
    loop {
        let agent = options.start(access.clone(), handlers.handle(), label_file.as_ref());
        let follows_labels = OptionFuture::from(label_file.as_mut().map(|file| file.follow(agent.labels())));
        let enrols_again = async {
            match &enrolment {
                Some(enrolment) => {
                    device_key::re_enrol_on_refusal(
                        &options.server,
                        &plain,
                        enrolment,
                        access.key_file(),
                        agent.state(),
                    )
                    .await
                }
                None => future::pending().await,
            }
        };
        let emits_lines = async {
            match &mut lines {
                Some(lines) => lines.emit(&agent).await,
                None => future::pending().await,
            }
        };
        let serves_calls = OptionFuture::from(call_port.as_mut().map(|port| port.serve(agent.client())));
        let reason = tokio::select! {
            name = &mut signal => {
                tracing::info!(signal = name, grace_s = options.grace_s, "stopping after running calls finish");
                tokio::select! {
                    () = agent.stop(grace) => {}
                    Some(_) = OptionFuture::from(platform::stop_signal().ok()) => agent.stop(Some(Duration::ZERO)).await,
                }
                return Ok(ExitCode::SUCCESS);
            }
            reason = agent.stopped() => reason,
            never = enrols_again => match never {},
            Some(never) = serves_calls => match never {},
            Some(never) = follows_labels => match never {},
            never = emits_lines => match never {},
        };
        agent.shutdown_within(Duration::ZERO).await;
        let is_revoked = matches!(reason, StopReason::Refused { code: CloseCode::Unauthenticated, .. });
        let has_token = |enrolment: &&Enrolment| is_revoked && enrolment.token.is_some();
        let Some(enrolment) = enrolment.as_ref().filter(has_token) else { return Ok(exit_code(&reason)) };
        // The key was revoked. Enrol a new one, which succeeds if the file holds a fresh token.
        tokio::select! {
            _ = &mut signal => return Ok(ExitCode::SUCCESS),
            enrolled = enrol_again(&options.server, &plain, enrolment) => if let Err(error) = enrolled {
                tracing::error!(%error, "the device key was revoked and re-enrolment failed");
                // The new key could not be stored, so a restart may succeed with the same token.
                let is_temporary = matches!(error, EnrolError::File(TlsError::Unusable { .. }));
                return Ok(if is_temporary { ExitCode::from(2) } else { exit_code(&reason) });
            },
        }
    }
}

fn exit_code(reason: &StopReason) -> ExitCode {
    ExitCode::from(match reason {
        StopReason::Shutdown => 1,
        StopReason::Invalid(_) => 2,
        StopReason::Refused { code: CloseCode::Version, .. } => 4,
        StopReason::Refused { code: CloseCode::Unauthenticated, .. } => 5,
        StopReason::Refused { code: CloseCode::ProtocolError, .. } => 6,
        StopReason::Refused { .. } => 3,
    })
}

fn heartbeat(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=limits::MAX_HEARTBEAT;
    let interval =
        rollcall_transport::duration_text::parse(text).ok().filter(|interval| allowed.contains(interval));
    interval.ok_or_else(|| "expected a duration from 1s to 30m, such as 90s or 5m".to_owned())
}

fn name(written: &str) -> Result<String, String> {
    names::exact(written).map(str::to_owned).map_err(|mistake| mistake.explain(written))
}

fn pair(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("must be KEY=VALUE")?;
    // A value is free text, such as `iPhone14,2`, unless it continues with another label.
    let value = match names::exact(value) {
        Err(Mistake::List) if !value.contains('=') => value,
        Err(Mistake::Empty | Mistake::Wildcard | Mistake::Negation) => value,
        read => read.map_err(|mistake| mistake.explain(value))?,
    };
    Ok((name(key)?, value.to_owned()))
}

fn description(text: &str) -> Result<(String, String), String> {
    let (action, description) = text.split_once('=').ok_or("must be ACTION=TEXT")?;
    Ok((action.to_owned(), description.to_owned()))
}

fn action(text: &str) -> Result<(String, Chosen), String> {
    let (written, handler) = text.split_once('=').ok_or("must be NAME=HANDLER")?;
    let handler = handlers::parse_allowing_unavailable(handler).map_err(|error| error.to_string())?;
    // `*` handles every action.
    Ok((if written == "*" { written.to_owned() } else { name(written)? }, handler))
}
