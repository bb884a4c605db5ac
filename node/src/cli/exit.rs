//! CLI errors, their messages and hints, and their exit codes.

use std::{fmt, process::ExitCode, time::Duration};

use rollcall_proto::{api::Outcome, client::CallError, control::escape};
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
            // A restart cannot help, and this code keeps systemd from trying.
            Self::Serve(error) if matches!(**error, ServeError::Nowhere { .. }) => Exit::Usage,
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
            Self::Unreachable(tried) => f.write_str(&describe_unreachable(tried, Some(ADDRESS_HINT))),
            Self::Answer(status) => Failure::of_status(status).fmt_with_hint(f),
            Self::Call(error) => Failure::of_call(error).fmt_with_hint(f),
            Self::Serve(error) => write!(f, "{error}"),
            Self::Backup(error) => write!(f, "{error}"),
        }
    }
}

/// Lists the addresses that were tried and their errors. `default_hint` applies if no error has its own.
pub(super) fn describe_unreachable(tried: &[(String, String)], default_hint: Option<&str>) -> String {
    let hint = tried.iter().find_map(|(_, problem)| connection_hint(problem)).or(default_hint);
    let mut lines = vec!["no node could be reached".to_owned()];
    lines.extend(tried.iter().map(|(address, problem)| format!("{address}: {problem}")));
    lines.extend(hint.map(|hint| format!("hint: {hint}")));
    lines.join("\n  ")
}

const ADDRESS_HINT: &str = "--addr or ROLLCALL_ADDR must be a node's API address, such as http://host:7400";

/// The hint for an address that belongs to another listener.
pub(super) const DEFAULT_PORTS: &str = "use the port of `api_addr`: by default 7400, while 7401 is for devices, 7402 for peers and 7403 for metrics";

/// Returns the next step after a failed handshake, based on the message from rustls or the connector.
fn connection_hint(problem: &str) -> Option<&'static str> {
    let mentions = |parts: &[&str]| parts.iter().any(|part| problem.contains(part));
    if mentions(&["UnknownIssuer", "BadSignature"]) {
        Some(
            "the node's certificate is not from a trusted CA: pass the CA that issued it with --ca or ROLLCALL_CA",
        )
    } else if mentions(&["not valid for name", "NotValidForName"]) {
        Some("use a host name or IP address that the node's certificate covers")
    } else if mentions(&["CertificateRequired"]) {
        Some(
            "this is probably a node's peer port: use its API port (by default 7400), or set --cert and --key",
        )
    } else if mentions(&["UnknownCA", "DecryptError", "CertificateExpired"]) {
        Some("the node rejected --cert: it must be unexpired, and issued by a CA in the node's `client_ca`")
    } else if mentions(&["handshake timed out"]) {
        Some(
            "the port accepts connections, but does not respond: the node may be frozen, the path may lose large \
             packets, or the port may belong to another program",
        )
    } else {
        None
    }
}

/// Returns whether a failed call was executed. A server without the method cannot have run the
/// call, although its response does not carry an outcome.
pub(super) fn outcome(error: &CallError) -> &'static str {
    let is_unimplemented = error.code == Code::Unimplemented && error.reason_name.is_empty();
    let outcome = if is_unimplemented { Outcome::NotExecuted } else { error.outcome };
    outcome.as_str_name().trim_start_matches("OUTCOME_")
}

/// A failed request or call. It is displayed as its code, reason, outcome and message, followed by
/// one line per detail.
pub(super) struct Failure {
    pub(super) code: Code,
    /// Empty if the response had no reason.
    pub(super) reason: String,
    outcome: Option<String>,
    message: String,
    details: Vec<(&'static str, String)>,
    retry_after: Option<Duration>,
}

impl Failure {
    /// Returns the failure that a node reported, if `error` is one.
    pub(super) fn of(error: &CliError) -> Option<Self> {
        match error {
            CliError::Answer(status) => Some(Self::of_status(status)),
            CliError::Call(error) => Some(Self::of_call(error)),
            _ => None,
        }
    }

    pub(super) fn of_status(status: &Status) -> Self {
        let details = status.get_error_details();
        let info = details.error_info();
        let detail = |key: &str| info.and_then(|info| info.metadata.get(key)).cloned();
        let keys = ["error_code", "device_id", "node", "stage", "api_addr", "epoch", "etag"];
        Self {
            code: status.code(),
            reason: info.map(|info| info.reason.clone()).unwrap_or_default(),
            outcome: detail("outcome"),
            message: status.message().to_owned(),
            details: keys.into_iter().filter_map(|key| Some((key, detail(key)?))).collect(),
            retry_after: details.retry_info().and_then(|retry| retry.retry_delay),
        }
    }

    fn of_call(error: &CallError) -> Self {
        let details = [
            ("error_code", &error.error_code),
            ("device_id", &error.device_id),
            ("node", &error.node),
            ("stage", &error.stage),
        ];
        Self {
            code: error.code,
            reason: error.reason_name.to_string(),
            outcome: Some(outcome(error).to_owned()),
            message: error.message.to_string(),
            details: details
                .into_iter()
                .filter_map(|(key, value)| Some((key, value.as_deref()?.into())))
                .collect(),
            retry_after: error.retry_after,
        }
    }

    pub(super) fn detail(&self, key: &str) -> Option<&str> {
        self.details.iter().find(|(known, _)| *known == key).map(|(_, value)| value.as_str())
    }

    fn fmt_with_hint(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        hint(&self.reason, self.outcome.as_deref()).map_or(Ok(()), |hint| write!(f, "\n  hint: {hint}"))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let code = code_name(self.code);
        let reason = escape(&self.reason);
        let outcome = self.outcome.as_deref().map(|it| format!(" ({})", escape(it))).unwrap_or_default();
        match &*reason {
            "DEVICE_ERROR" => write!(f, "{reason}: the device's handler failed")?,
            "" => write!(f, "{code}{outcome}")?,
            // The gRPC code `UNKNOWN` would be mistaken for the outcome of the same name.
            _ if self.code == Code::Unknown || reason == code => write!(f, "{reason}{outcome}")?,
            _ => write!(f, "{code} {reason}{outcome}")?,
        }
        let message = match self.message.as_str() {
            // gRPC reports an unknown method as `UNIMPLEMENTED` without a message.
            "" if self.code == Code::Unimplemented => "the node's version does not support this request",
            message => message,
        };
        write!(f, ": {}", escape(message))?;
        for (key, value) in &self.details {
            write!(f, "\n  {key}: {}", escape(value))?;
        }
        self.retry_after.map_or(Ok(()), |delay| write!(f, "\n  retry after: {}", rounded_up(delay)))
    }
}

/// Formats a delay in milliseconds or, from one second on, in seconds. It is rounded up, because an
/// earlier retry would be refused again.
fn rounded_up(delay: Duration) -> String {
    match delay.as_nanos().div_ceil(1_000_000) {
        millis @ ..1_000 => format!("{millis}ms"),
        millis => format!("{}s", millis.div_ceil(1_000)),
    }
}

/// Returns the suggested next step for a failure reason, if there is one.
fn hint(reason: &str, outcome: Option<&str>) -> Option<&'static str> {
    Some(match reason {
        "NO_DEVICE" => "`rollcall devices list --group GROUP` shows the group's devices and their labels",
        "NOT_CONNECTED" => {
            "`rollcall devices status DEVICE` shows why the device is unavailable; use \
             --connect-wait to wait for it"
        }
        "ACTION_UNKNOWN" => "`rollcall devices list` shows the actions that devices offer",
        "DEVICE_ERROR" if outcome == Some("NOT_EXECUTED") => "the device could not start its handler",
        "DEVICE_ERROR" => "the call was executed, and the message above comes from the device",
        "REJECTED" => "the device did nothing, and the message above says why; correct the request",
        "DEVICE_BUSY" | "QUEUE_FULL" => {
            "the device is at capacity: add devices or raise their capacity or tunnel capacity"
        }
        "HOLDER_UNREACHABLE" | "STALE_ROUTE" => {
            "`rollcall route explain DEVICE` shows where the route breaks"
        }
        "NO_LEADER" => "`rollcall cluster status` shows whether a quorum of voters is up",
        "ISSUER_UNAVAILABLE" => "the node's log and `rollcall doctor` show why it cannot fetch the keys",
        "CURSOR_TOO_OLD" => "list the devices again, then watch from the new cursor",
        "DEADLINE" => {
            "use --timeout to allow more time, up to any `max_timeout` of the group's policy or the nodes"
        }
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
            "the device may have executed the call; the gateway retries only calls made with `invoke --idempotent`"
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_delay_is_rounded_up_to_one_unit() {
        let delays = [230_941, 1_000_000, 1_230_941].map(Duration::from_micros);
        assert_eq!(delays.map(rounded_up), ["231ms", "1s", "2s"]);
    }
}
