//! Runs helpers as child processes of this binary, controlled by a line-based protocol on stdin and
//! stdout.
//!
//! A child exits when its stdin is closed, so it cannot outlive the parent, even if the parent is
//! killed.

use std::{ffi::OsStr, process::Stdio};

use anyhow::{Context, ensure};
use tokio::{
    io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines},
    process::{Child, ChildStdin, ChildStdout, Command},
    time::timeout,
};

use crate::limits::CHILD_TIMEOUT;

/// A running child process.
#[derive(Debug)]
pub(crate) struct Helper {
    name: String,
    child: Child,
    input: ChildStdin,
    output: Lines<BufReader<ChildStdout>>,
}

impl Helper {
    /// Starts the current executable with `arguments`.
    pub(crate) fn start<S: AsRef<OsStr>>(arguments: &[S]) -> anyhow::Result<Self> {
        Self::start_with(Command::new(std::env::current_exe()?), arguments)
    }

    /// Starts the current executable under `launcher`, the command line of a wrapper such as
    /// valgrind.
    pub(crate) fn start_by<S: AsRef<OsStr>>(launcher: &[String], arguments: &[S]) -> anyhow::Result<Self> {
        let (program, options) = launcher.split_first().context("the launcher command line is empty")?;
        let mut command = Command::new(program);
        command.args(options).arg(std::env::current_exe()?);
        Self::start_with(command, arguments)
    }

    fn start_with<S: AsRef<OsStr>>(mut command: Command, arguments: &[S]) -> anyhow::Result<Self> {
        let name = arguments.iter().map(|one| one.as_ref().to_string_lossy()).next().unwrap_or_default();
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("cannot start {name}"))?;
        let input = child.stdin.take().context("the child's stdin is not piped")?;
        let output = BufReader::new(child.stdout.take().context("the child's stdout is not piped")?).lines();
        Ok(Self { name: name.into_owned(), child, input, output })
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child.id()
    }

    /// Writes `line` to the child's stdin.
    pub(crate) async fn send(&mut self, line: &str) -> anyhow::Result<()> {
        let written = self.input.write_all(format!("{line}\n").as_bytes()).await;
        written.with_context(|| format!("failed to write to child process {}", self.name))
    }

    /// Reads the next line from the child's stdout, waiting at most `CHILD_TIMEOUT`.
    pub(crate) async fn recv(&mut self) -> anyhow::Result<String> {
        let received = timeout(CHILD_TIMEOUT, self.output.next_line()).await;
        let line = received.with_context(|| format!("timed out waiting for output from {}", self.name))??;
        line.with_context(|| format!("child process {} closed its stdout", self.name))
    }

    /// Kills the child and waits for it to exit.
    pub(crate) async fn kill(mut self) -> anyhow::Result<()> {
        Ok(self.child.kill().await?)
    }

    /// Reads the next line and fails unless it equals `line`.
    pub(crate) async fn expect(&mut self, line: &str) -> anyhow::Result<()> {
        let received = self.recv().await?;
        ensure!(received == line, "{} sent {received:?}, expected {line:?}", self.name);
        Ok(())
    }
}

/// Sends a line to the parent. Called in the child.
pub(crate) fn send(line: impl std::fmt::Display) {
    use std::io::Write;
    // A write error means that the parent has exited, which the child also detects as EOF on stdin.
    let _ = writeln!(std::io::stdout().lock(), "{line}");
}

/// Waits until the parent exits. Called in the child.
pub(crate) async fn parent_gone() {
    let mut commands = commands();
    while let Ok(Some(_)) = commands.next_line().await {}
}

/// Returns the parent's commands, which end when the parent exits. Called in the child.
pub(crate) fn commands() -> Lines<BufReader<tokio::io::Stdin>> {
    BufReader::new(tokio::io::stdin()).lines()
}
