//! CLI errors, their messages and hints, and their exit codes.

use std::{fmt, process::ExitCode};

use rollcall_proto::{client::CallError, control::escape};
use rollcall_registry::backup::BackupError;
use rollcall_server::{api::error::status::code_name, config::ConfigError, lifecycle::ServeError};
use tonic::{Code, Status};
use tonic_types::StatusExt;

/// The documented exit codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The cluster or the device refused the request, or a node could not start.
    Refused,
    /// The arguments or the configuration are invalid.
    Usage,
    /// No node could be reached, or the connection was lost before the result was known.
    Unreachable,
    /// The backup is damaged.
    Damaged,
    /// A load test or a rollout did not meet its expectations.
    Unexpected,
    /// A running node stopped because of a fatal error.
    Fault,
    /// A signal interrupted the command before it finished.
    Interrupted,
}

impl Exit {
    /// Returns the numeric exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Refused => 1,
            Self::Usage => 2,
            Self::Unreachable => 3,
            Self::Damaged => 4,
            Self::Unexpected => 5,
            Self::Fault => 70,
            Self::Interrupted => 130,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        exit.code().into()
    }
}

/// An error that ends a CLI command.
#[derive(Debug)]
pub enum CliError {
    /// The configuration is invalid.
    Config(ConfigError),
    /// An argument is invalid.
    Usage(String),
    /// No node could be reached. Holds each address that was tried and its error.
    Unreachable(Vec<(String, String)>),
    /// A node returned an error status.
    Answer(Box<Status>),
    /// A call to a device failed.
    Call(Box<CallError>),
    /// The node failed to start, or stopped because of a fatal error.
    Serve(Box<ServeError>),
    /// A backup or its target directory could not be used.
    Backup(Box<BackupError>),
    /// A local I/O operation failed.
    Io(String),
    /// An error with an explicit exit code, detected by the CLI or reported by the local node.
    Local(Exit, String),
}

impl CliError {
    /// Returns the exit code for this error.
    pub fn exit(&self) -> Exit {
        match self {
            Self::Config(_) | Self::Usage(_) => Exit::Usage,
            Self::Unreachable(_) => Exit::Unreachable,
            Self::Backup(error) if matches!(**error, BackupError::Damaged { .. }) => Exit::Damaged,
            Self::Answer(_) | Self::Call(_) | Self::Backup(_) | Self::Io(_) => Exit::Refused,
            Self::Local(exit, _) => *exit,
            Self::Serve(error) if error.was_serving() => Exit::Fault,
            Self::Serve(_) => Exit::Refused,
        }
    }
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::Config(error)
    }
}

impl From<Status> for CliError {
    fn from(status: Status) -> Self {
        Self::Answer(Box::new(status))
    }
}

impl From<CallError> for CliError {
    fn from(error: CallError) -> Self {
        Self::Call(Box::new(error))
    }
}

impl From<ServeError> for CliError {
    fn from(error: ServeError) -> Self {
        Self::Serve(Box::new(error))
    }
}

impl From<BackupError> for CliError {
    fn from(error: BackupError) -> Self {
        Self::Backup(Box::new(error))
    }
}

impl From<std::io::Error> for CliError {
    fn from(error: std::io::Error) -> Self {
        Self::Io(error.to_string())
    }
}

/// Converts the errors of `rollcall dev`.
impl From<anyhow::Error> for CliError {
    fn from(error: anyhow::Error) -> Self {
        Self::Io(format!("{error:#}"))
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Config(error) => write!(f, "{error}"),
            Self::Usage(text) | Self::Io(text) | Self::Local(_, text) => f.write_str(text),
            Self::Unreachable(tried) => {
                f.write_str("no node could be reached")?;
                for (address, problem) in tried {
                    write!(f, "\n  {address}: {problem}")?;
                }
                f.write_str("\n  hint: --addr or ROLLCALL_ADDR must be a node's API address, such as http://host:7400")
            }
            Self::Answer(status) => answer(f, status),
            Self::Call(error) => call(f, error),
            Self::Serve(error) => write!(f, "{error}"),
            Self::Backup(error) => write!(f, "{error}"),
        }
    }
}

/// Formats a gRPC status: code, reason, outcome and message, followed by details and a hint.
fn answer(f: &mut fmt::Formatter<'_>, status: &Status) -> fmt::Result {
    let details = status.get_error_details();
    let info = details.error_info();
    let fact = |key: &str| info.and_then(|info| info.metadata.get(key)).map(String::as_str);
    write!(f, "{}", code_name(status.code()))?;
    if let Some(info) = info {
        write!(f, " {}", escape(&info.reason))?;
    }
    if let Some(outcome) = fact("outcome") {
        write!(f, " ({})", escape(outcome))?;
    }
    let message = match status.message() {
        // gRPC reports an unknown method as `UNIMPLEMENTED` without a message.
        "" if status.code() == Code::Unimplemented => "the node's version does not support this request",
        message => message,
    };
    write!(f, ": {}", escape(message))?;
    for key in ["device_id", "node", "stage", "api_addr", "epoch", "etag"] {
        if let Some(value) = fact(key) {
            write!(f, "\n  {key}: {}", escape(value))?;
        }
    }
    if let Some(pause) = details.retry_info().and_then(|retry| retry.retry_delay) {
        write!(f, "\n  retry after: {}", humantime::format_duration(pause))?;
    }
    if let Some(hint) = info.and_then(|info| hint(&info.reason, fact("outcome"))) {
        write!(f, "\n  hint: {hint}")?;
    }
    Ok(())
}

/// Formats a failed call in the same layout as [`answer`].
fn call(f: &mut fmt::Formatter<'_>, error: &CallError) -> fmt::Result {
    let outcome = error.outcome.as_str_name().trim_start_matches("OUTCOME_");
    write!(f, "{} ", code_name(error.code))?;
    if !error.reason_name.is_empty() {
        write!(f, "{} ", escape(&error.reason_name))?;
    }
    write!(f, "({outcome}): {}", escape(&error.message))?;
    for (key, value) in [("device_id", &error.device_id), ("node", &error.node), ("stage", &error.stage)] {
        if let Some(value) = value {
            write!(f, "\n  {key}: {}", escape(value))?;
        }
    }
    if let Some(pause) = error.retry_after {
        write!(f, "\n  retry after: {}", humantime::format_duration(pause))?;
    }
    if let Some(hint) = hint(&error.reason_name, Some(outcome)) {
        write!(f, "\n  hint: {hint}")?;
    }
    Ok(())
}

/// Returns the suggested next step for a failure reason, if there is one.
fn hint(reason: &str, outcome: Option<&str>) -> Option<&'static str> {
    Some(match reason {
        "NO_DEVICE" => "`rollcall devices list --group GROUP` shows the group's devices and their labels",
        "NOT_CONNECTED" => {
            "`rollcall devices get DEVICE` shows whether the device has reconnected; use \
             --connect-wait to wait for it"
        }
        "ACTION_UNKNOWN" => "`rollcall devices list` shows the actions that devices offer",
        "DEVICE_BUSY" | "QUEUE_FULL" => "the device is at capacity: add devices or raise their capacity",
        "HOLDER_UNREACHABLE" | "STALE_ROUTE" => {
            "`rollcall route explain DEVICE` shows where the route breaks"
        }
        "NO_LEADER" => "`rollcall cluster status` shows whether a quorum of voters is up",
        "CURSOR_TOO_OLD" => "list the devices again, then watch from the new cursor",
        "DEADLINE" => "use --timeout to allow more time",
        "UNKNOWN_NODE" => "`rollcall nodes list` shows the names of the nodes",
        "QUORUM_AT_RISK" | "NOT_REACHABLE" | "NO_OTHER_VOTER" => {
            "`rollcall nodes list` shows which nodes are up"
        }
        "CHANGE_IN_PROGRESS" | "NOT_CAUGHT_UP" => "try again in a few seconds",
        "OUTCOME_UNKNOWN" => {
            "`rollcall nodes list` shows whether the change took effect; if not, run the command again"
        }
        "DEVICE_DISABLED" => "`rollcall devices enable DEVICE` enables the device",
        "DEVICE_EXISTS" => "`rollcall devices update DEVICE` changes an existing record",
        "ETAG_MISMATCH" => {
            "the record was modified concurrently: check `rollcall devices get DEVICE`, then try again"
        }
        "TOO_MANY_COMMANDS" => {
            "`rollcall commands list` shows pending commands, and `rollcall commands cancel` cancels them"
        }
        "UNKNOWN_COMMAND" => "finished commands are kept for one day",
        _ if outcome == Some("UNKNOWN") => {
            "the device may have executed the call; use --idempotent if the gateway may retry it"
        }
        _ => return None,
    })
}
