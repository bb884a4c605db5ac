//! Sets up the process's logger and changes its filter at runtime.

use std::{
    io::{self, IsTerminal},
    sync::{Mutex, OnceLock, PoisonError},
};

use rollcall_logging::{LogGuard, LogStyle};
use thiserror::Error;
use tracing_subscriber::{EnvFilter, filter::ParseError, reload, util::SubscriberInitExt};

use crate::{
    config::{self, BadValue, LogFormat, LogSettings},
    limits::LOG_LINES,
};

/// An error in installing or reconfiguring the logger.
#[derive(Debug, Error)]
pub enum LoggingError {
    /// The filter has a syntax error.
    #[error("log_level: {0}")]
    Filter(#[from] ParseError),
    /// The filter names an invalid level or target.
    #[error("{0}")]
    Value(#[from] BadValue),
    /// A global subscriber is already installed.
    #[error("cannot install the logger: {0}")]
    Installed(#[from] tracing_subscriber::util::TryInitError),
    /// No logger has been installed.
    #[error("no logger is installed in this process")]
    None,
    /// The subscriber could not be reloaded.
    #[error("cannot change the log filter: {0}")]
    Gone(#[from] reload::Error),
}

/// Installs the global logger, which writes to stderr.
///
/// # Errors
/// Fails if the filter is invalid or a logger is already installed.
pub fn install(settings: &LogSettings) -> Result<LogGuard, LoggingError> {
    let filter = parse(&settings.filter)?;
    let style = match settings.format {
        LogFormat::Json => LogStyle::Json,
        LogFormat::Text if io::stderr().is_terminal() => LogStyle::Coloured,
        LogFormat::Text => LogStyle::Plain,
    };
    let (writer, guard) = rollcall_logging::to_stderr(LOG_LINES, style);
    let lines = tracing_subscriber::fmt().with_env_filter(filter).with_writer(writer);
    let change: Change = match settings.format {
        LogFormat::Text => {
            let lines = lines.with_ansi(style == LogStyle::Coloured).with_filter_reloading();
            let handle = lines.reload_handle();
            lines.finish().try_init()?;
            Box::new(move |filter| handle.reload(filter))
        }
        LogFormat::Json => {
            let lines = lines.json().flatten_event(true).with_filter_reloading();
            let handle = lines.reload_handle();
            lines.finish().try_init()?;
            Box::new(move |filter| handle.reload(filter))
        }
    };
    let control = Control { filter: Mutex::new(settings.filter.clone()), change };
    // This cannot fail, because `try_init` above rejects a second logger.
    drop(CONTROL.set(control));
    Ok(guard)
}

type Change = Box<dyn Fn(EnvFilter) -> Result<(), reload::Error> + Send + Sync>;

/// The current filter and a handle for replacing it.
struct Control {
    filter: Mutex<String>,
    change: Change,
}

static CONTROL: OnceLock<Control> = OnceLock::new();

/// Returns the current log filter, or an empty string if no logger is installed.
pub fn filter() -> String {
    let control = CONTROL.get();
    control
        .map(|control| control.filter.lock().unwrap_or_else(PoisonError::into_inner).clone())
        .unwrap_or_default()
}

/// Replaces the log filter.
///
/// # Errors
/// Fails if the filter is invalid or no logger is installed.
pub fn set_filter(filter: &str) -> Result<(), LoggingError> {
    let filter = config::log_filter(filter)?;
    let parsed = parse(&filter)?;
    let control = CONTROL.get().ok_or(LoggingError::None)?;
    let mut current = control.filter.lock().unwrap_or_else(PoisonError::into_inner);
    (control.change)(parsed)?;
    *current = filter;
    Ok(())
}

/// Silences openraft if the filter is the default. It logs an error for each message that is in flight when
/// it stops, whereas the registry reports a stop that fails.
pub(crate) fn silence_raft() {
    if filter() == "info" {
        drop(set_filter("info,openraft=off"));
    }
}

fn parse(filter: &str) -> Result<EnvFilter, ParseError> {
    EnvFilter::builder().parse(directives(filter))
}

/// Expands `filter` into the directives to install.
///
/// The filter `info` restricts openraft to errors, because openraft logs ten lines per second about
/// an unreachable node, which the registry already reports once. The audit log is always enabled,
/// so that nobody can hide an action by changing the filter first.
fn directives(filter: &str) -> String {
    let filter = if filter == "info" { "info,openraft=error" } else { filter };
    let aliases = filter.split(',').filter_map(for_library);
    let directives: Vec<_> = aliases.chain([filter.to_owned()]).collect();
    format!("{},audit=info", directives.join(","))
}

/// If `directive` names this package, returns the same directive for its library, whose name begins
/// the log targets.
fn for_library(directive: &str) -> Option<String> {
    Some(format!("rollcall_node{}", directive.strip_prefix("rollcall_server")?))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Evaluates whether a filter enables debug logging for a target.
    macro_rules! enables {
        ($filter:expr, $target:expr) => {{
            let subscriber = tracing_subscriber::fmt().with_env_filter(parse($filter).unwrap()).finish();
            tracing::subscriber::with_default(subscriber, || tracing::enabled!(target: $target, tracing::Level::DEBUG))
        }};
    }

    #[test]
    fn filters_accept_package_name_and_library_name() {
        assert!(enables!("warn,rollcall_node=debug", module_path!()));
        assert!(enables!("warn,rollcall_server=debug", module_path!()));
        assert!(!enables!("warn,rollcall_server::api=debug", module_path!()));
    }

    #[test]
    fn filters_cannot_disable_audit_log() {
        for filter in ["off", "warn", "info", "info,audit=off", ""] {
            let filter = parse(filter).unwrap().to_string();
            assert!(filter.contains("audit=info") && !filter.contains("audit=off"), "{filter}");
        }
    }
}
