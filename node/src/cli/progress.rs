//! Runs blocking work on a dedicated thread, showing progress on stderr if it is a terminal.

use std::{fs::File, io::Seek, pin::pin, time::Duration};

use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::interval;

use super::CliError;

/// How often the progress is updated.
const UPDATE_INTERVAL: Duration = Duration::from_millis(100);

/// Runs `work` on the blocking thread pool.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CliError> {
    tokio::task::spawn_blocking(work).await.map_err(|panic| CliError::Io(panic.to_string()))
}

/// Runs `work` while showing a spinner with the message `what` and the elapsed time.
pub(super) async fn waiting<T: Send + 'static>(
    what: &'static str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CliError> {
    let style = ProgressStyle::with_template("{spinner} {msg} {elapsed}");
    let spinner = ProgressBar::new_spinner()
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()))
        .with_message(what);
    spinner.enable_steady_tick(UPDATE_INTERVAL);
    let done = blocking(work).await;
    spinner.finish_and_clear();
    done
}

/// Runs `work`, which reads `file`, while showing how much it has read. For a pipe, shows the
/// elapsed time instead.
pub(super) async fn reading<T: Send + 'static>(
    file: &File,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, CliError> {
    let bytes = file.metadata()?.len();
    if bytes == 0 {
        return waiting("reading", work).await;
    }
    // The cloned handle shares the file offset with the original.
    let (mut handle, bar) = (file.try_clone()?, bar("reading", bytes));
    let (mut work, mut ticks) = (pin!(blocking(work)), interval(UPDATE_INTERVAL));
    loop {
        tokio::select! {
            done = &mut work => {
                bar.finish_and_clear();
                return done;
            }
            _ = ticks.tick() => bar.set_position(handle.stream_position().unwrap_or_default()),
        }
    }
}

/// Creates a progress bar for work on `count` devices.
pub(super) fn devices(count: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} devices, {per_sec}, {elapsed}");
    ProgressBar::new(count).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
}

/// Creates a progress bar for a transfer of `bytes` bytes.
pub(super) fn bar(what: &'static str, bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:30} {bytes}/{total_bytes} {bytes_per_sec}");
    ProgressBar::new(bytes)
        .with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()))
        .with_message(what)
}
