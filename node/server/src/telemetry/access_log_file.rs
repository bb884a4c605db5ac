//! Writes one JSON line for every call to the file named by `access_log_file`.
//!
//! Lines pass through a bounded queue to a dedicated thread, so a slow or full disk never delays a
//! call. Lines that cannot be queued or written are dropped and counted.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write},
    net::IpAddr,
    os::unix::fs::{MetadataExt, OpenOptionsExt},
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::{Duration, Instant, SystemTime},
};

use metrics::{Counter, counter};
use parking_lot::Mutex;
use rollcall_logging::{ErrorCounter, LogGuard, LogStyle, LogWriter};
use serde::Serialize;
use thiserror::Error;
use tracing_subscriber::fmt::MakeWriter;

use super::{EndedCall, metric_names::ACCESS_LOG_LINES_DROPPED};
use crate::limits::{LOG_LINES, PROBLEM_WINDOW};

/// The path that stands for standard output.
const STDOUT: &str = "-";
/// The minimum time between two checks whether the file has been rotated.
const ROTATION_CHECK: Duration = Duration::from_secs(1);

/// The access log file cannot be opened.
#[derive(Debug, Error)]
#[error("access_log_file: cannot open {} for appending: {cause}", path.display())]
pub struct AccessLogError {
    path: PathBuf,
    cause: io::Error,
}

/// The sending end of the access log's queue.
pub struct AccessLogFile {
    queue: LogWriter,
    node: String,
    /// The number of lines that did not fit in the queue, and how many of them `dropped` includes.
    overflowed: (ErrorCounter, AtomicUsize),
    dropped: Arc<DroppedLines>,
}

/// Counts the lines that are missing from the file.
struct DroppedLines {
    metric: Counter,
    /// The total, and when it last grew.
    latest: Mutex<Option<(u64, Instant)>>,
}

impl DroppedLines {
    fn new(metric: Counter) -> Arc<Self> {
        Arc::new(Self { metric, latest: Mutex::default() })
    }

    fn increment(&self, lines: u64) {
        if lines > 0 {
            self.metric.increment(lines);
            let mut latest = self.latest.lock();
            *latest = Some((latest.map_or(0, |(total, _)| total) + lines, Instant::now()));
        }
    }
}

/// A line of the log. Its fields are documented in `docs/reference/metrics.md`.
#[derive(Serialize)]
struct Line<'a> {
    time: String,
    node: &'a str,
    caller: &'a str,
    address: Option<IpAddr>,
    namespace: &'a str,
    group: &'a str,
    action: &'a str,
    device: &'a str,
    request_id: &'a str,
    elapsed_us: u64,
    request_bytes: u32,
    reply_bytes: usize,
    reason: Option<&'a str>,
    outcome: &'a str,
    rule: Option<&'a str>,
}

impl AccessLogFile {
    /// Opens the file and starts the writing thread. Dropping the guard flushes the queue.
    ///
    /// # Errors
    /// Fails if the file cannot be created or appended to.
    pub fn open(path: &Path, node: &str) -> Result<(Self, LogGuard), AccessLogError> {
        let dropped = DroppedLines::new(counter!(ACCESS_LOG_LINES_DROPPED));
        let (queue, guard) = if path == Path::new(STDOUT) {
            rollcall_logging::to(io::stdout(), LOG_LINES, LogStyle::Json)
        } else {
            let file = append_to(path).map_err(|cause| AccessLogError { path: path.to_owned(), cause })?;
            let output = RotatedFile {
                path: path.to_owned(),
                file,
                checked: Instant::now(),
                dropped: Arc::clone(&dropped),
                is_failing: false,
            };
            rollcall_logging::to(output, LOG_LINES, LogStyle::Json)
        };
        let overflowed = (guard.dropped_lines(), AtomicUsize::new(0));
        Ok((Self { queue, node: node.to_owned(), overflowed, dropped }, guard))
    }

    /// Returns a warning if a line was dropped within [`PROBLEM_WINDOW`].
    pub(super) fn warning(&self) -> Option<String> {
        let (total, at) = (*self.dropped.latest.lock())?;
        let age = at.elapsed();
        (age <= PROBLEM_WINDOW).then(|| {
            format!(
                "access_log_file: lines were dropped because writing was too slow or failed ({total} since \
                 the start, the last {} s ago)",
                age.as_secs()
            )
        })
    }

    /// Queues the line for a call. It omits the failure's message, which a device may have derived
    /// from the payload.
    pub(super) fn write(&self, ended: &EndedCall<'_>) {
        let EndedCall { call, caller, reply_bytes, elapsed, device_id, failure } = *ended;
        let line = Line {
            time: humantime::format_rfc3339_micros(SystemTime::now()).to_string(),
            node: &self.node,
            caller: caller.name,
            address: caller.address.map(|address| address.to_canonical()),
            namespace: &call.namespace,
            group: &call.group,
            action: &call.action,
            device: device_id,
            request_id: &call.request_id,
            elapsed_us: u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX),
            request_bytes: call.payload_bytes,
            reply_bytes,
            reason: failure.map(|failure| failure.reason.as_str()),
            outcome: failure.map_or("EXECUTED", |failure| failure.outcome.as_str()),
            rule: failure.and_then(|failure| failure.rule()),
        };
        // Strings and numbers always serialize, and the queue drops a line instead of failing.
        let mut bytes = serde_json::to_vec(&line).unwrap_or_default();
        bytes.push(b'\n');
        let _ = self.queue.make_writer().write_all(&bytes);
        let (overflowed, counted) = &self.overflowed;
        let overflowed = overflowed.dropped_lines();
        self.dropped.increment(overflowed.saturating_sub(counted.fetch_max(overflowed, Relaxed)) as u64);
    }
}

fn append_to(path: &Path) -> io::Result<File> {
    // The log names callers and their addresses, so other users must not read it.
    OpenOptions::new().append(true).create(true).mode(0o640).open(path)
}

/// A file that is reopened after it has been renamed or deleted, as by `logrotate`.
struct RotatedFile {
    path: PathBuf,
    file: File,
    checked: Instant,
    dropped: Arc<DroppedLines>,
    /// Whether the previous write failed. Only the first of a series of errors is logged.
    is_failing: bool,
}

impl RotatedFile {
    fn append(&mut self, line: &[u8]) -> io::Result<()> {
        if self.checked.elapsed() >= ROTATION_CHECK {
            self.checked = Instant::now();
            let id = |metadata: fs::Metadata| (metadata.dev(), metadata.ino());
            if fs::metadata(&self.path).map(id).ok() != Some(id(self.file.metadata()?)) {
                self.file = append_to(&self.path)?;
            }
        }
        let written = self.file.write(line)?;
        self.file.write_all(&line[written..]).inspect_err(|_| {
            // Remove the partial line from the full disk, because it would corrupt the next line.
            let length = self.file.metadata().map(|metadata| metadata.len().saturating_sub(written as u64));
            let _ = length.and_then(|length| self.file.set_len(length));
        })
    }
}

impl Write for RotatedFile {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let written = self.append(line);
        if let Err(error) = &written {
            self.dropped.increment(1);
            if !self.is_failing {
                tracing::warn!(path = %self.path.display(), %error, "cannot write to the access log file");
            }
        }
        self.is_failing = written.is_err();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renamed_file_is_replaced_by_new_one() {
        let directory = tempfile::tempdir().unwrap();
        let (path, rotated) = (directory.path().join("calls.log"), directory.path().join("calls.log.1"));
        let mut file = RotatedFile {
            path: path.clone(),
            file: append_to(&path).unwrap(),
            checked: Instant::now(),
            dropped: DroppedLines::new(Counter::noop()),
            is_failing: false,
        };
        file.write_all(b"old\n").unwrap();
        fs::rename(&path, &rotated).unwrap();
        file.checked -= ROTATION_CHECK;
        file.write_all(b"new\n").unwrap();
        assert_eq!([rotated, path].map(|path| fs::read_to_string(path).unwrap()), ["old\n", "new\n"]);
    }
}
