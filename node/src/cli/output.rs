//! Prints results as text or JSON.
//!
//! Names and messages come from devices and other untrusted sources, so all output is escaped to
//! keep control characters from reaching the terminal.

use std::{
    future,
    io::{self, IsTerminal, Write},
    os::fd::AsFd,
    time::Duration,
};

use clap::{Args, ValueEnum};
use rollcall_proto::control::{escape, escape_json, escape_lines};
use serde_json::Value;
use tokio::{io::Interest, net::unix::pipe, time::sleep};

use super::{CliError, format};
use crate::{
    cli::blocking::Blocking,
    table::{self, Row},
};

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text
    Text,
    /// Machine-readable JSON
    Json,
}

/// The `--output` flag.
#[derive(Debug, Clone, Copy, Args)]
pub struct Output {
    /// Output format; --json is short for --output json
    #[arg(short, long, value_name = "FORMAT", value_enum, default_value_t = Format::Text)]
    pub output: Format,
}

/// The `--watch` flag.
#[derive(Debug, Clone, Copy, Args)]
pub struct Watch {
    /// Refresh the output at this interval until Ctrl-C [default interval: 2s]
    #[arg(
        long,
        value_name = "INTERVAL",
        num_args = 0..=1,
        require_equals = true,
        default_missing_value = "2s",
        value_parser = format::duration
    )]
    pub watch: Option<Duration>,
}

impl Watch {
    /// Runs `show` once or, with `--watch`, repeatedly. In watch mode errors are printed and do not
    /// stop the loop.
    ///
    /// # Errors
    /// Without `--watch`, returns the error of `show`.
    pub(super) async fn repeat(
        self,
        mut show: impl AsyncFnMut() -> Result<(), CliError>,
    ) -> Result<(), CliError> {
        match self.watch {
            Some(every) => while_read(show_every(every, show)).await,
            None => show().await,
        }
    }
}

async fn show_every(
    interval: Duration,
    mut show: impl AsyncFnMut() -> Result<(), CliError>,
) -> Result<(), CliError> {
    loop {
        if io::stdout().is_terminal() {
            write(CLEAR)?;
        }
        if let Err(error) = show().await {
            print_stderr(&format!("rollcall: {error}"));
        }
        sleep(interval).await;
    }
}

/// How often a streaming command checks whether stdout still has a reader.
const READER_CHECK: Duration = Duration::from_millis(200);

/// Runs a streaming command until it finishes or stdout loses its reader, as after `| head -1`.
/// Losing the reader counts as success.
pub(super) async fn while_read(printing: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    tokio::select! {
        // Boxed so that this future does not store `printing` twice.
        printed = Box::pin(printing) => printed,
        () = reader_gone(io::stdout()) => Ok(()),
    }
}

/// Resolves soon after the last reader of a pipe or socket closes it, even if nothing is being
/// written. Never resolves for other kinds of file.
pub(super) async fn reader_gone(out: impl AsFd) {
    // The descriptor is only polled, never written to, so it need not be a pipe or non-blocking.
    let watched = out.as_fd().try_clone_to_owned().and_then(pipe::Sender::from_owned_fd_unchecked);
    let Ok(watched) = watched else { return future::pending().await };
    while watched.ready(Interest::WRITABLE).await.is_ok_and(|ready| !ready.is_write_closed()) {
        sleep(READER_CHECK).await;
    }
}

/// The ANSI sequence that clears the screen and moves the cursor to the top.
const CLEAR: &str = "\x1b[2J\x1b[H";

/// Formats a borderless table. Empty cells are shown as `-`.
pub(super) fn table<'a, R: IntoIterator<Item = String>>(
    header: impl IntoIterator<Item = &'a str>,
    rows: impl IntoIterator<Item = R>,
) -> String {
    table::lines(header, rows.into_iter().map(Row::new).collect()).collect::<Vec<_>>().join("\n")
}

/// Formats name-value pairs in two aligned columns.
pub(super) fn facts<'a>(facts: impl IntoIterator<Item = (&'a str, String)>) -> String {
    let facts: Vec<_> = facts.into_iter().collect();
    let widest = facts.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    let line = |(name, value): &(&str, String)| {
        let value = if value.is_empty() { "-".into() } else { escape(value) };
        format!("{name:<widest$}  {value}")
    };
    facts.iter().map(line).collect::<Vec<_>>().join("\n")
}

/// Prints one line to stdout, escaping any line breaks in it because it may contain untrusted
/// names.
pub(super) fn print_line(line: &str) -> io::Result<()> {
    write(&format!("{}\n", escape(line)))
}

/// Prints several lines to stdout. Untrusted names must already have been escaped by [`table`],
/// [`facts`] or [`escape`].
pub(super) fn print(lines: &str) -> io::Result<()> {
    write(&format!("{}\n", escape_lines(lines)))
}

/// Prints a long text whose `lines` are already escaped, without holding all of it in memory.
pub(super) fn print_lines(lines: impl IntoIterator<Item = String>) -> io::Result<()> {
    let mut out = io::BufWriter::new(Blocking(io::stdout().lock()));
    until_read(lines.into_iter().try_for_each(|line| writeln!(out, "{line}")).and_then(|()| out.flush()))
}

/// Pretty-prints an object whose only field is the array `name`. Its `items` are in compact form, which is much
/// smaller than a `Value`.
pub(super) fn print_json_array(name: &str, items: Vec<String>) -> io::Result<()> {
    if items.is_empty() {
        return print_json(&serde_json::json!({ name: [] }));
    }
    let last = items.len() - 1;
    let items = items.into_iter().enumerate().map(|(number, item)| {
        let item = format!("{:#}", item.parse::<Value>().unwrap_or_default());
        format!("    {}{}", escape_json(&item).replace('\n', "\n    "), if number == last { "" } else { "," })
    });
    print_lines(std::iter::once(format!("{{\n  {name:?}: [")).chain(items).chain(["  ]\n}".to_owned()]))
}

/// Pretty-prints a JSON document to stdout.
pub(super) fn print_json(value: &Value) -> io::Result<()> {
    write(&format!("{}\n", escape_json(&format!("{value:#}"))))
}

/// Prints a JSON document to stdout on a single line.
pub(super) fn print_json_line(value: &Value) -> io::Result<()> {
    write(&format!("{}\n", escape_json(&value.to_string())))
}

fn write(text: &str) -> io::Result<()> {
    let mut out = Blocking(io::stdout().lock());
    until_read(out.write_all(text.as_bytes()).and_then(|()| out.flush()))
}

/// Treats a broken pipe as success. Streaming commands rely on [`while_read`] to stop.
pub(super) fn until_read(written: io::Result<()>) -> io::Result<()> {
    match written {
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
        written => written,
    }
}

/// Prints lines to stderr. Write errors are ignored, since the exit code still reports the result.
pub fn print_stderr(lines: &str) {
    let _ = writeln!(io::stderr().lock(), "{}", escape_lines(lines));
}

#[cfg(test)]
mod tests {
    use std::{
        fs::File,
        os::{fd::OwnedFd, unix::net::UnixStream},
        pin::pin,
    };

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn closed_reader_is_detected_without_writing() {
        let pipe = io::pipe().map(|(reader, out)| (OwnedFd::from(reader), OwnedFd::from(out)));
        let socket = UnixStream::pair().map(|(reader, out)| (OwnedFd::from(reader), OwnedFd::from(out)));
        for (reader, out) in
            [pipe.expect("failed to create a pipe"), socket.expect("failed to create a socket pair")]
        {
            let mut gone = pin!(reader_gone(out));
            assert!(
                timeout(3 * READER_CHECK, &mut gone).await.is_err(),
                "open reader should not be reported as closed"
            );
            drop(reader);
            timeout(Duration::from_secs(30), gone).await.expect("closed reader should be detected");
        }
        let file = File::open("/dev/null").expect("failed to open /dev/null");
        assert!(
            timeout(3 * READER_CHECK, reader_gone(file)).await.is_err(),
            "file should never be reported as a closed reader"
        );
    }
}
