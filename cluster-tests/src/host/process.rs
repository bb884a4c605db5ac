//! Spawns, signals and waits for child processes, capturing their output in log files.

use std::{
    ffi::OsStr,
    fs::{self, File},
    os::unix::process::CommandExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::Duration,
};

use anyhow::{Context, bail};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};

use super::{reaper, stall};
use crate::{limits, wait::wait_until};

/// A child process, killed on drop.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    ended: Option<ExitStatus>,
}

impl Process {
    /// Starts `program` with its output redirected to `log`.
    ///
    /// `ROLLCALL_*` variables are removed from its environment, because they would override
    /// settings.
    pub fn spawn<S: AsRef<OsStr>>(
        name: &str,
        program: &Path,
        arguments: &[S],
        log: &Path,
    ) -> anyhow::Result<Self> {
        Self::spawn_with(name, program, arguments, log, &[])
    }

    /// Like [`Process::spawn`], with additional environment variables.
    pub(crate) fn spawn_with<S: AsRef<OsStr>>(
        name: &str,
        program: &Path,
        arguments: &[S],
        log: &Path,
        variables: &[(&str, &OsStr)],
    ) -> anyhow::Result<Self> {
        let output = File::create(log).with_context(|| format!("cannot write {}", log.display()))?;
        let mut command = Command::new(program);
        command.args(arguments).process_group(0).stdin(Stdio::null());
        command.stdout(output.try_clone()?).stderr(output);
        forget_settings(&mut command);
        command.envs(variables.iter().copied());
        let child = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        reaper::watch(child.id());
        stall::track(child.id());
        Ok(Self { name: name.to_owned(), child, log: log.to_owned(), ended: None })
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the path of the log file.
    pub fn log(&self) -> &Path {
        &self.log
    }

    /// Sends a signal. Fails if the process has exited.
    pub fn signal(&mut self, signal: Signal) -> anyhow::Result<()> {
        if let Some(status) = self.ended()? {
            bail!("{} has already exited: {status}\n{}", self.name, self.log_tail());
        }
        kill_process(self.id()?, signal).with_context(|| format!("cannot send {signal:?} to {}", self.name))
    }

    /// Sends SIGSTOP and waits until all threads have stopped. Only one thread receives the signal,
    /// and the others keep running until that thread is scheduled.
    pub fn pause(&mut self) -> anyhow::Result<()> {
        self.signal(Signal::STOP)?;
        let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
        waitid(WaitId::Pid(self.id()?), options)
            .with_context(|| format!("failed to wait for {} to stop", self.name))?;
        Ok(())
    }

    fn id(&self) -> anyhow::Result<Pid> {
        i32::try_from(self.pid()).ok().and_then(Pid::from_raw).context("invalid process id")
    }

    /// Returns the exit status if the process has exited.
    pub fn ended(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        if self.ended.is_none() {
            self.ended = self.child.try_wait()?;
            if self.ended.is_some() {
                reaper::forget(self.pid());
                stall::untrack(self.pid());
            }
        }
        Ok(self.ended)
    }

    /// Waits for the process to exit.
    pub async fn wait(&mut self, max_wait: Duration) -> anyhow::Result<ExitStatus> {
        let what = format!("{} has exited", self.name);
        wait_until(&what, max_wait, async || match self.ended()? {
            Some(status) => Ok(status),
            None => bail!("process is still running\n{}", self.log_tail()),
        })
        .await
    }

    /// Kills the process with SIGKILL and reaps it.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        self.ended = self.child.wait().ok();
        reaper::forget(self.pid());
        stall::untrack(self.pid());
    }

    /// Returns all output so far.
    pub fn output(&self) -> String {
        fs::read(&self.log).map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).unwrap_or_default()
    }

    /// Returns the last lines of output, formatted for an error message.
    pub fn log_tail(&self) -> String {
        let output = self.output();
        let lines: Vec<_> = output.lines().collect();
        let tail = &lines[lines.len().saturating_sub(limits::LOG_TAIL_LINES)..];
        format!("last lines of {}:\n  {}", self.log.display(), tail.join("\n  "))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if self.ended.is_none() {
            self.kill();
        }
    }
}

/// Removes `ROLLCALL_*` variables from a command's environment, and hides the user's saved contexts.
pub(crate) fn forget_settings(command: &mut Command) {
    command.env("XDG_CONFIG_HOME", "/nonexistent");
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ROLLCALL_") {
            command.env_remove(name);
        }
    }
}
