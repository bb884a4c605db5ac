//! The processes of handlers, each in its own job object.

use std::{convert::Infallible, io, process::ExitStatus, time::Duration};

use process_wrap::tokio::{ChildWrapper, CommandWrap, JobObject, KillOnDrop};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::{ChildStdin, Command},
    time::{Instant, timeout_at},
};

use crate::platform::{End, Pipes};

/// How long to read after a process has exited. Its own output is already in the pipe, so this time
/// passes only if a background process has inherited the pipe. It must allow for a busy machine.
const LAST_OUTPUT: Duration = Duration::from_secs(1);

/// A child process that is killed on drop with all its descendants, unless it has been waited for.
pub(crate) struct Group(Box<dyn ChildWrapper>);

impl Group {
    pub(crate) fn spawn(command: Command) -> io::Result<(Self, Pipes)> {
        Self::in_job(&mut CommandWrap::from(command))
    }

    /// Windows kills this job when its handle is closed, even if that is because the agent has died.
    pub(crate) fn spawn_for_tunnel(command: Command) -> io::Result<(Self, Pipes)> {
        Self::in_job(CommandWrap::from(command).wrap(KillOnDrop))
    }

    fn in_job(command: &mut CommandWrap) -> io::Result<(Self, Pipes)> {
        let mut job = command.wrap(JobObject).spawn()?;
        let pipes = (job.stdin().take(), job.stdout().take(), job.stderr().take());
        Ok((Self(job), pipes))
    }

    /// Waits for the child, but not for its background processes.
    pub(crate) async fn wait(&mut self) -> io::Result<ExitStatus> {
        self.0.inner_mut().wait().await
    }

    /// Does nothing, because Windows has no SIGTERM. Dropping the group kills it.
    pub(crate) fn terminate(&mut self, _grace: Duration) -> impl Future<Output = ()> + use<> {
        std::future::ready(())
    }

    /// Returns no guard, because a tunnel's job ends with the agent.
    pub(crate) fn guard_input(&self, _stdin: &ChildStdin) -> Option<Infallible> {
        None
    }
}

/// Finds nothing, because the shells of Windows wait for all parts of a pipeline.
#[derive(Clone, Copy)]
pub(crate) struct Filters;

impl Filters {
    pub(crate) fn of(_group: &Group, _input: &ChildStdin) -> Self {
        Self
    }

    pub(crate) fn are_running(self) -> impl Future<Output = bool> {
        std::future::ready(false)
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        if self.0.id().is_some()
            && let Err(error) = self.0.start_kill()
        {
            tracing::warn!(%error, "failed to kill the processes of a handler");
        }
    }
}

/// Passes to `add` the output still buffered in `pipe` after its process has exited.
pub(crate) async fn read_rest(
    pipe: &mut (impl AsyncRead + Unpin),
    mut add: impl FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<End> {
    let deadline = Instant::now() + LAST_OUTPUT;
    let mut part = vec![0; 64 * 1024];
    while let Ok(length) = timeout_at(deadline, pipe.read(&mut part)).await {
        match length? {
            0 => return Ok(End::Closed),
            length => add(&part[..length])?,
        }
    }
    Ok(End::Open)
}
