//! Non-blocking logging.

use std::{
    env,
    io::Write,
    panic,
    sync::{Mutex, PoisonError},
};

use rollcall_logging::{LogGuard, LogStyle, log_filter};
use tracing_subscriber::EnvFilter;

use super::{LogFormat, Options};
use crate::limits;

/// Held until the process exits. Dropping it flushes the remaining lines.
static GUARD: Mutex<Option<LogGuard>> = Mutex::new(None);

/// Installs the global logger.
///
/// # Errors
/// Fails if the filter is invalid or a logger is already installed.
pub(crate) fn install(
    options: &Options,
    output: impl Write + Send + 'static,
    text_style: LogStyle,
) -> anyhow::Result<()> {
    let format = options.log_format;
    let filter = match env::var("RUST_LOG") {
        Ok(filter) if !filter.trim().is_empty() => EnvFilter::try_new(filter.trim())?,
        _ => EnvFilter::try_new(log_filter(&options.log_level).map_err(anyhow::Error::msg)?)?,
    };
    let style = match format {
        LogFormat::Json => LogStyle::Json,
        LogFormat::Text => text_style,
    };
    let (writer, guard) = rollcall_logging::to(output, limits::LOG_LINES, style);
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(writer)
        .with_ansi(style == LogStyle::Coloured);
    let installed = match format {
        LogFormat::Text => lines.with_target(false).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).try_init(),
    };
    installed.map_err(|error| anyhow::anyhow!(error))?;
    *GUARD.lock().unwrap_or_else(PoisonError::into_inner) = Some(guard);
    // The default hook writes directly to standard error, which blocks if the pipe is full.
    panic::set_hook(Box::new(|panic| tracing::error!("{panic}")));
    Ok(())
}

/// Flushes buffered lines, waiting for at most one second.
pub(super) fn finish() {
    drop(GUARD.lock().unwrap_or_else(PoisonError::into_inner).take());
}
