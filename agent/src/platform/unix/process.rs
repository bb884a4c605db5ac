//! The processes of handlers, each in its own process group.

use std::{
    io,
    os::fd::AsFd,
    process::{ExitStatus, Stdio},
    time::Duration,
};

use rustix::{
    io::{Errno, ioctl_fionread, read},
    process::{Pid, Signal, kill_process_group, test_kill_process_group},
};
use tokio::{
    process::{Child, ChildStdin, Command},
    time::{sleep, timeout},
};

use crate::platform::{End, Pipes};

/// The interval at which a terminated group is checked for remaining processes.
const EXIT_POLL: Duration = Duration::from_millis(50);

/// A child process whose process group is killed on drop, unless the child has been reaped.
pub(crate) struct Group(Child);

/// A shell that holds a group's standard input open. If the agent dies, the shell's own input ends, and
/// it kills the group. Dropping the guard kills only the shell.
pub(crate) struct InputGuard(Child);

impl Group {
    pub(crate) fn spawn(mut command: Command) -> io::Result<(Self, Pipes)> {
        let mut child = command.process_group(0).kill_on_drop(true).spawn()?;
        let pipes = (child.stdin.take(), child.stdout.take(), child.stderr.take());
        Ok((Self(child), pipes))
    }

    /// Only [`Self::guard_input`] makes this group end with the agent.
    pub(crate) fn spawn_for_tunnel(command: Command) -> io::Result<(Self, Pipes)> {
        Self::spawn(command)
    }

    /// Waits for the child, but not for its background processes.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.wait().await
    }

    /// Returns `None` for a reaped child, whose process group id may have been reused.
    pub(super) fn id(&self) -> Option<Pid> {
        self.0.id().and_then(|id| i32::try_from(id).ok()).and_then(Pid::from_raw)
    }

    /// Sends SIGTERM to the group, and SIGKILL to the processes that remain after `grace`.
    pub(crate) async fn terminate(&mut self, grace: Duration) {
        let Some(group) = self.id().filter(|group| kill_process_group(*group, Signal::TERM).is_ok()) else {
            return;
        };
        let exited = async {
            let _ = self.wait().await;
            // The group's id is not reused while any of its processes exists.
            while test_kill_process_group(group).is_ok() {
                sleep(EXIT_POLL).await;
            }
        };
        if timeout(grace, exited).await.is_err() {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }

    /// Keeps the group from reading the end of `stdin` if the agent crashes or is killed.
    pub(crate) fn guard_input(&self, stdin: &ChildStdin) -> Option<InputGuard> {
        let mut shell = Command::new("/bin/sh");
        // A service manager may send SIGTERM to all processes of the agent.
        shell.args(["-c", &format!("trap '' TERM; read _; kill -9 -{}", self.0.id()?)]);
        shell.stdin(Stdio::piped()).stderr(Stdio::null()).process_group(0);
        let spawned = stdin.as_fd().try_clone_to_owned().and_then(|held| shell.stdout(held).spawn());
        if let Err(error) = &spawned {
            tracing::warn!(%error, "cannot run /bin/sh, so a crash of the agent would look like the end of an upload");
        }
        spawned.ok().map(InputGuard)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if let Some(pid) = self.id() {
            // The group may have exited already.
            let _ = kill_process_group(pid, Signal::KILL);
        }
    }
}

impl Drop for InputGuard {
    fn drop(&mut self) {
        // This must precede the end of the shell's input. It fails only if the shell has exited.
        let _ = self.0.start_kill();
    }
}

/// Passes to `add`, without waiting, the output still buffered in `pipe` after its process has exited.
pub(crate) async fn read_rest(
    pipe: &mut impl AsFd,
    mut add: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<End> {
    let mut waiting = usize::try_from(ioctl_fionread(&pipe)?).map_err(io::Error::other)?;
    let mut part = vec![0; waiting];
    while waiting > 0 {
        let length = read(&pipe, &mut part[..waiting])?;
        add(&part[..length])?;
        waiting -= length;
    }
    match read(&pipe, &mut [0_u8; 1]) {
        Ok(0) => Ok(End::Closed),
        // Any further byte was written by a background process and is discarded.
        Ok(_) | Err(Errno::AGAIN) => Ok(End::Open),
        Err(error) => Err(error.into()),
    }
}
