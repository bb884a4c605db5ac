//! Non-blocking log output to standard error.
//!
//! Log lines pass through a bounded queue to a dedicated thread. If standard error is slow, closed
//! or on a full disk, lines are dropped and counted, so logging never blocks the process. Control
//! characters are escaped, so each event is exactly one line.

mod filter;
mod lines;

use std::{
    io::{self, Write},
    sync::mpsc,
    thread,
    time::Duration,
};

pub use filter::log_filter;
pub use lines::{LogLines, LogStyle};
pub use tracing_appender::non_blocking::ErrorCounter;
use tracing_appender::non_blocking::{NonBlocking, NonBlockingBuilder, WorkerGuard};
use tracing_subscriber::fmt::MakeWriter;

/// How long shutdown waits for the queue to be flushed: slightly longer than the worker's own
/// one-second timeout.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(1_500);

/// A writer for `tracing_subscriber::fmt().with_writer` that queues events for standard error.
#[derive(Debug, Clone)]
pub struct LogWriter {
    queue: NonBlocking,
    style: LogStyle,
}

/// Owns the logging thread. Dropping it flushes the queue, with a timeout of about a second.
#[derive(Debug)]
pub struct LogGuard {
    worker: Option<WorkerGuard>,
    dropped: ErrorCounter,
}

/// Starts the thread that writes to standard error, with a queue of up to `lines` lines.
pub fn to_stderr(lines: usize, style: LogStyle) -> (LogWriter, LogGuard) {
    to(io::stderr(), lines, style)
}

/// Like [`to_stderr`], but for any output.
pub fn to(output: impl Write + Send + 'static, lines: usize, style: LogStyle) -> (LogWriter, LogGuard) {
    let queue = NonBlockingBuilder::default().buffered_lines_limit(lines).lossy(true).thread_name("log");
    let (writer, worker) = queue.finish(output);
    let dropped = writer.error_counter();
    (LogWriter { queue: writer, style }, LogGuard { worker: Some(worker), dropped })
}

impl LogGuard {
    /// Returns the counter of dropped lines.
    pub fn dropped_lines(&self) -> ErrorCounter {
        self.dropped.clone()
    }
}

impl Drop for LogGuard {
    fn drop(&mut self) {
        let worker = self.worker.take();
        let (ended, end) = mpsc::channel();
        // Drop the worker on another thread: if the queue is full, its guard prints to standard
        // output, which may block too.
        let flush = thread::Builder::new().name("log-end".to_owned()).spawn(move || {
            drop(worker);
            let _ = ended.send(());
        });
        if flush.is_ok() {
            let _ = end.recv_timeout(FLUSH_TIMEOUT);
        }
    }
}

impl<'a> MakeWriter<'a> for LogWriter {
    type Writer = LogLines<NonBlocking>;

    fn make_writer(&'a self) -> Self::Writer {
        LogLines::new(self.queue.clone(), self.style)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An output that is never read, so that writes block forever.
    struct Blocked;

    impl Write for Blocked {
        fn write(&mut self, _: &[u8]) -> io::Result<usize> {
            loop {
                thread::park();
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// An output whose first write fails, as on a full disk.
    struct FailsOnce(bool, mpsc::Sender<Vec<u8>>);

    impl Write for FailsOnce {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            if !std::mem::replace(&mut self.0, true) {
                return Err(io::Error::from(io::ErrorKind::StorageFull));
            }
            let _ = self.1.send(line.to_vec());
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn blocked_output_drops_lines_instead_of_blocking() {
        let (writer, guard) = to(Blocked, 4, LogStyle::Plain);
        for _ in 0..100 {
            writer.make_writer().write_all(b"a line\n").unwrap();
        }
        assert!(guard.dropped_lines().dropped_lines() >= 90);
        drop(guard);
    }

    #[test]
    fn logging_continues_after_failed_write() {
        let (lines, written) = mpsc::channel();
        let (writer, _guard) = to(FailsOnce(false, lines), 4, LogStyle::Plain);
        writer.make_writer().write_all(b"lost\n").unwrap();
        writer.make_writer().write_all(b"written\n").unwrap();
        assert_eq!(written.recv().unwrap(), b"written\n");
    }
}
