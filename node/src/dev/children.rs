//! Starts, monitors and stops the node processes.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::{ExitStatus, Stdio},
    time::Duration,
};

use anyhow::Context;
use rollcall_server::config::table::LIFELINE_VARIABLE;
use rustix::process::{Pid, Signal, kill_process};
use tokio::{
    process::{self, ChildStdin},
    time::timeout,
};

use super::{layout::Layout, limits, programs::quoted, terminal::Terminal};

/// The node processes. Dropping this kills them.
#[derive(Debug)]
pub(super) struct Children {
    program: PathBuf,
    children: Vec<Child>,
}

#[derive(Debug)]
struct Child {
    name: String,
    pid: u32,
    process: process::Child,
    arguments: Vec<String>,
    log: PathBuf,
    ended: bool,
    /// The pipe to the node's stdin. The node stops when the pipe closes, so it cannot outlive this
    /// process. The pipe is stored separately because `process.wait()` would close it.
    _lifeline: Option<ChildStdin>,
}

impl Children {
    /// Starts each node as a child process of the current executable.
    pub(super) fn start(layout: &Layout, home: &Path) -> anyhow::Result<Self> {
        let program = std::env::current_exe().context("cannot find this executable")?;
        let children = layout.nodes.iter().map(|node| {
            let log = home.join(format!("{}.log", node.name));
            // Discard the log of an earlier run.
            let _ = fs::remove_file(&log);
            Child::start(&program, node.name.clone(), layout.arguments(node, home), log)
        });
        Ok(Self { children: children.collect::<anyhow::Result<_>>()?, program })
    }

    /// Starts a node again after it has exited, and returns its new process id.
    pub(super) fn restart(&mut self, name: &str) -> anyhow::Result<u32> {
        let child = self.children.iter_mut().find(|child| child.name == name).context("unknown node")?;
        *child = Child::start(&self.program, child.name.clone(), child.arguments.clone(), child.log.clone())?;
        Ok(child.pid)
    }

    /// Formats the node names and process ids on one line.
    pub(super) fn pids(&self) -> String {
        let named: Vec<_> =
            self.children.iter().map(|child| format!("{} (pid {})", child.name, child.pid)).collect();
        named.join(", ")
    }

    /// Returns a node's process id, unless the process has exited.
    pub(super) fn pid(&self, name: &str) -> Option<u32> {
        self.children.iter().find(|child| child.name == name && !child.ended).map(|child| child.pid)
    }

    /// Returns the shell command that starts a node manually.
    pub(super) fn command(&self, name: &str) -> Option<String> {
        let child = self.children.iter().find(|child| child.name == name)?;
        Some(format!("{} {}", quoted(&self.program), shell_words::join(&child.arguments)))
    }

    /// Waits for a process to exit, and returns its node's name, process id and exit status. Never
    /// resolves if no process is left.
    ///
    /// # Cancel safety
    /// This method is cancel safe.
    pub(super) async fn one_ended(&mut self) -> (String, u32, ExitStatus) {
        let waits = self.children.iter_mut().filter(|child| !child.ended).map(|child| {
            Box::pin(async move {
                let status = child.process.wait().await;
                child.ended = true;
                (child.name.clone(), child.pid, status.unwrap_or_default())
            })
        });
        let waits: Vec<_> = waits.collect();
        if waits.is_empty() {
            return std::future::pending().await;
        }
        futures::future::select_all(waits).await.0
    }

    /// Sends SIGTERM to all nodes, and kills those that do not exit in time.
    pub(super) async fn stop(&mut self, terminal: &Terminal) {
        for child in &mut self.children {
            child.request_stop();
        }
        for child in &mut self.children {
            if !child.stopped_within(limits::STOP_TIMEOUT).await {
                terminal.print_line(format!("{} did not stop in time; killing it", child.name));
                let _ = child.process.kill().await;
            }
        }
        terminal.print_line("all nodes have stopped".to_owned());
    }

    /// Returns the last lines of each node's log.
    pub(super) fn log_tails(&self) -> String {
        self.children.iter().map(Child::log_tail).collect()
    }
}

impl Child {
    fn start(program: &Path, name: String, arguments: Vec<String>, log: PathBuf) -> anyhow::Result<Self> {
        let output = File::options().append(true).create(true).open(&log);
        let output = output.with_context(|| format!("cannot write {}", log.display()))?;
        let mut command = process::Command::new(program);
        command.args(&arguments).stdin(Stdio::piped()).stdout(output.try_clone()?).stderr(output);
        // Use a separate process group, so that Ctrl-C reaches only this process, which then stops
        // the nodes cleanly.
        command.process_group(0).kill_on_drop(true);
        remove_settings_from_env(&mut command);
        command.env(LIFELINE_VARIABLE, "1");
        let mut process = command.spawn().with_context(|| format!("cannot start {}", program.display()))?;
        let pid = process.id().context("the node process has no pid")?;
        let _lifeline = process.stdin.take();
        Ok(Self { name, pid, process, arguments, log, ended: false, _lifeline })
    }

    fn request_stop(&mut self) {
        if let (Ok(None), Some(pid)) = (self.process.try_wait(), self.process.id())
            && let Some(pid) = i32::try_from(pid).ok().and_then(Pid::from_raw)
        {
            let _ = kill_process(pid, Signal::TERM);
        }
    }

    async fn stopped_within(&mut self, limit: Duration) -> bool {
        timeout(limit, self.process.wait()).await.is_ok()
    }

    fn log_tail(&self) -> String {
        let log = fs::read(&self.log).unwrap_or_default();
        let log = String::from_utf8_lossy(&log);
        let lines: Vec<_> = log.lines().collect();
        let tail = &lines[lines.len().saturating_sub(limits::LOG_TAIL_LINES)..];
        format!("the last lines of {}:\n  {}\n", self.log.display(), tail.join("\n  "))
    }
}

/// Removes `ROLLCALL_*` variables from the child's environment, since one set of settings cannot
/// suit all three nodes.
fn remove_settings_from_env(command: &mut process::Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("ROLLCALL_") {
            command.env_remove(name);
        }
    }
}
