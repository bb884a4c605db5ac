//! Settings for logging.

use super::{BadValue, ConfigError, Layers, table, table::settings};

settings! {
    Usual LOG_LEVEL = "log_level", "FILTER", Text("info"),
        "Log level (error, warn, info, debug or trace), or a filter such as info,rollcall_router=debug",
        "Logs each change of the node's state, but not each call";

    Usual LOG_FORMAT = "log_format", "text|json", Text("text"),
        "Format of the log on stderr. Use json for log collectors",
        "Text is easier to read in a terminal";
}

/// The log filter and output format.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LogSettings {
    /// A filter in the syntax of `tracing_subscriber::EnvFilter`.
    pub filter: String,
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}

impl LogSettings {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        Ok(Self {
            filter: layers.parsed(&table::LOG_LEVEL, log_filter)?,
            format: layers.parsed(&table::LOG_FORMAT, log_format)?,
        })
    }
}

const ALLOWED: &str = "error, warn, info, debug, trace, off, or a filter such as info,rollcall_router=debug";

/// Parses a filter, and returns it in the syntax of `EnvFilter`.
pub(crate) fn log_filter(text: &str) -> Result<String, BadValue> {
    rollcall_logging::log_filter(text).map_err(|problem| BadValue::new(problem, ALLOWED))
}

fn log_format(text: &str) -> Result<LogFormat, BadValue> {
    match text {
        "text" => Ok(LogFormat::Text),
        "json" => Ok(LogFormat::Json),
        _ => Err(BadValue::new("unknown format", "text, json")),
    }
}
