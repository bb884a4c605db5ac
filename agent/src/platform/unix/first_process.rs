//! A minimal init process for running the agent as PID 1 in a container.
//!
//! Orphaned processes are reparented to PID 1 and remain zombies until it reaps them. PID 1
//! therefore runs the agent as a child, and only reaps processes and forwards signals.

use std::{
    env, io,
    os::unix::process::CommandExt,
    process::{Command, ExitCode},
};

use rustix::process::{Pid, Signal, WaitOptions, WaitStatus, getpid, kill_process, wait};
use tokio::signal::unix::{SignalKind, signal};

/// Returns whether this process is PID 1.
#[must_use]
pub fn is_first_process() -> bool {
    getpid().is_init()
}

/// Runs the current command line as a child process, forwards SIGTERM and SIGINT to it, and reaps
/// all exited processes. Returns the child's exit code, or 128 plus the signal number if a signal
/// killed it.
///
/// # Errors
/// Fails if the child cannot be spawned.
#[tokio::main(flavor = "current_thread")]
pub async fn run_as_child() -> io::Result<ExitCode> {
    let (mut ended, mut terminate, mut interrupt) =
        (signal(SignalKind::child())?, signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
    let mut words = env::args_os();
    let mut command = Command::new(env::current_exe()?);
    if let Some(name) = words.next() {
        command.arg0(name);
    }
    let agent = Pid::from_child(&command.args(words).spawn()?);
    loop {
        // SIGCHLD is coalesced, so one signal may stand for several exits.
        while let Ok(Some((process, status))) = wait(WaitOptions::NOHANG) {
            if process == agent {
                return Ok(exit_code(status));
            }
        }
        let stop = tokio::select! {
            _ = ended.recv() => continue,
            _ = terminate.recv() => Signal::TERM,
            _ = interrupt.recv() => Signal::INT,
        };
        // If the agent has already exited, the next iteration reaps it.
        let _ = kill_process(agent, stop);
    }
}

fn exit_code(status: WaitStatus) -> ExitCode {
    let code = status.exit_status().or_else(|| status.terminating_signal().map(|signal| 128 + signal));
    ExitCode::from(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))
}
