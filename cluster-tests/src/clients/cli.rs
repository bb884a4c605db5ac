//! Runs the `rollcall` CLI as a subprocess.

use std::{
    ffi::OsStr,
    fmt::Debug,
    path::PathBuf,
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context, ensure};
use serde_json::Value;

use crate::{Binaries, Node, Process, Scratch, binaries, host::process::forget_settings};

/// The `rollcall` binary under test.
#[derive(Debug, Clone)]
pub struct Cli {
    program: PathBuf,
}

/// The result of a CLI command.
#[derive(Debug, Clone)]
pub struct CliOutput {
    /// The exit code, or `None` if a signal terminated the process.
    pub code: Option<i32>,
    pub stdout: String,
    pub stderr: String,
}

impl CliOutput {
    /// Parses standard output as JSON. Fails unless the exit code is 0.
    pub fn json(&self) -> anyhow::Result<Value> {
        ensure!(self.code == Some(0), "command failed: {self:?}");
        serde_json::from_str(&self.stdout).with_context(|| format!("stdout is not valid JSON: {self:?}"))
    }
}

impl Cli {
    /// Locates the binary, building it if necessary.
    pub async fn new() -> anyhow::Result<Self> {
        Ok(Self::of(binaries().await?))
    }

    /// Uses the CLI of another build, such as an earlier release.
    pub fn of(binaries: &Binaries) -> Self {
        Self { program: binaries.rollcall.clone() }
    }

    /// Returns a command without arguments, for tests that handle its input and output themselves.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        forget_settings(&mut command);
        command
    }

    /// Runs a command to completion.
    pub async fn run<S: AsRef<OsStr> + Debug>(&self, arguments: &[S]) -> anyhow::Result<CliOutput> {
        self.run_with_input(arguments, "").await
    }

    /// Runs a command to completion with `input` on its standard input.
    pub async fn run_with_input<S: AsRef<OsStr> + Debug>(
        &self,
        arguments: &[S],
        input: &str,
    ) -> anyhow::Result<CliOutput> {
        let mut command = Command::new(&self.program);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        forget_settings(&mut command);
        let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        if let Some(mut stdin) = child.stdin.take() {
            tokio::io::AsyncWriteExt::write_all(&mut stdin, input.as_bytes()).await.ok();
        }
        let output = tokio::time::timeout(Duration::from_secs(30), child.wait_with_output()).await;
        let output = output.with_context(|| format!("rollcall {arguments:?} timed out"))??;
        Ok(CliOutput {
            code: output.status.code(),
            stdout: String::from_utf8_lossy(&output.stdout).into_owned(),
            stderr: String::from_utf8_lossy(&output.stderr).into_owned(),
        })
    }

    /// Runs a command whose standard output is a closed pipe, and returns its exit code.
    pub async fn run_unread<S: AsRef<OsStr> + Debug>(&self, arguments: &[S]) -> anyhow::Result<Option<i32>> {
        let (reader, output) = std::io::pipe()?;
        let mut command = Command::new(&self.program);
        command.args(arguments).stdin(Stdio::null()).stdout(output).stderr(Stdio::null());
        forget_settings(&mut command);
        let mut child = tokio::process::Command::from(command).kill_on_drop(true).spawn()?;
        drop(reader);
        let ended = tokio::time::timeout(Duration::from_secs(30), child.wait()).await;
        Ok(ended.with_context(|| format!("rollcall {arguments:?} timed out"))??.code())
    }

    /// Starts a command in the background, with its log in `scratch`.
    pub fn start<S: AsRef<OsStr>>(
        &self,
        name: &str,
        arguments: &[S],
        scratch: &Scratch,
    ) -> anyhow::Result<Process> {
        Process::spawn(name, &self.program, arguments, &scratch.path().join(format!("{name}.log")))
    }
}

impl Node {
    /// Runs a CLI command against this node with operator credentials.
    pub async fn cli(&self, arguments: &[&str]) -> anyhow::Result<CliOutput> {
        Cli::new().await?.run(&self.with_cli_flags(arguments)).await
    }

    /// Like [`Self::cli`], but standard output is a closed pipe. Returns the exit code.
    pub async fn cli_unread(&self, arguments: &[&str]) -> anyhow::Result<Option<i32>> {
        Cli::new().await?.run_unread(&self.with_cli_flags(arguments)).await
    }

    /// Starts a CLI command against this node in the background, with operator credentials.
    pub async fn start_cli(
        &self,
        name: &str,
        arguments: &[&str],
        scratch: &Scratch,
    ) -> anyhow::Result<Process> {
        Cli::new().await?.start(name, &self.with_cli_flags(arguments), scratch)
    }

    fn with_cli_flags(&self, arguments: &[&str]) -> Vec<String> {
        let arguments = arguments.iter().map(|argument| (*argument).to_owned());
        arguments.chain(["--addr".to_owned(), self.api_url()]).chain(self.operator.iter().cloned()).collect()
    }
}
