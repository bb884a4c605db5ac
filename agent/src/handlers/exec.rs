//! The `exec:COMMAND` handler, which runs a process for each call.

use std::{
    env, future,
    io::{self, ErrorKind},
    process::{ExitStatus, Stdio},
    sync::Arc,
    time::Duration,
};

use futures::{FutureExt, future::join};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWriteExt},
    process::{ChildStderr, ChildStdin, ChildStdout, Command},
    runtime::Handle,
    sync::{Notify, Semaphore},
    time::{sleep, timeout},
};

use super::{InvalidHandler, exit_error::exit_error, metadata, output::Output, shell_syntax};
use crate::{
    call::{Call, HandlerError, Reply},
    handler::Handler,
    limits,
    platform::{self, End, Filters, Group, Pipes, program},
    streaming::StreamLink,
};

/// Runs a program, without a shell, with the payload on standard input, and replies with its
/// standard output.
///
/// The environment describes the call in `ROLLCALL_ACTION`, `ROLLCALL_CALLER`, `ROLLCALL_REQUEST_ID`,
/// `ROLLCALL_DEVICE_ID`, `ROLLCALL_NAMESPACE`, `ROLLCALL_GROUP` and `ROLLCALL_CONTENT_TYPE`. Each
/// metadata entry is passed as `ROLLCALL_METADATA_KEY`, and all of them as a JSON object in
/// `ROLLCALL_METADATA`.
///
/// The call completes when the process has exited, and its output has ended or been silent for two seconds.
/// On Linux, it also waits for a silent filter. Background processes keep running. If the call is cancelled or its deadline passes first, the whole process
/// group receives SIGTERM, and is killed 10 s later.
///
/// A non-zero exit status or more than 16 MiB of output fails the call. A line `rollcall-error: CODE` in the
/// output then names the error, and `rollcall-rejected: CODE` rejects the call.
///
/// A caller that asks for a stream receives the output as it is written, without that limit, until
/// the background processes have closed standard output too.
#[derive(Debug, Clone)]
pub struct Exec {
    program: String,
    arguments: Vec<String>,
    /// Unquoted text in the command that only a shell would interpret.
    shell_syntax: Option<char>,
    /// Limits the number of pipes kept open for background processes and for terminating ones.
    kept_pipes: Arc<Semaphore>,
}

impl Exec {
    /// Splits `command` into words like a shell. Quotes and backslashes are interpreted, but globs are
    /// not. With an unquoted operator or variable, every call fails. On Windows, backslashes are ordinary characters.
    ///
    /// # Errors
    /// Fails if the command is empty or has an unclosed quote.
    pub fn parse(command: &str) -> Result<Self, InvalidHandler> {
        let invalid = |why: &str| InvalidHandler::Command(format!("{:?}: {why}", super::redact(command)));
        let mut words = program::split(command).map_err(|why| invalid(&why))?.into_iter();
        let program = words.next().ok_or_else(|| invalid("the command is empty"))?;
        let kept_pipes = Arc::new(Semaphore::new(limits::OPEN_PIPES));
        Ok(Self {
            program,
            arguments: words.collect(),
            shell_syntax: shell_syntax::find(command),
            kept_pipes,
        })
    }

    /// Checks that the program can be run, without running it.
    ///
    /// # Errors
    /// Fails if the command needs a shell, or its program does not exist or is not executable.
    pub(super) fn check(&self) -> Result<(), InvalidHandler> {
        if let Some(found) = self.shell_syntax {
            return Err(InvalidHandler::Command(format!(
                "{:?}: {}",
                self.program,
                shell_syntax::advice(found)
            )));
        }
        program::check(&self.program, env::var_os("PATH").as_deref())
            .map_err(|why| InvalidHandler::Command(format!("{:?} {why}", self.program)))
    }

    pub(super) fn spawn(
        &self,
        call: &Call,
        spawn: fn(Command) -> io::Result<(Group, Pipes)>,
    ) -> Result<(Process, ChildStdout, ChildStderr), HandlerError> {
        if let Some(found) = self.shell_syntax {
            return Err(self
                .failed("cannot start", io::Error::other(shell_syntax::advice(found)))
                .not_started());
        }
        let mut command = program::command(&self.program);
        for name in metadata::inherited() {
            command.env_remove(name);
        }
        command
            .args(&self.arguments)
            .envs(metadata::variables(&call.metadata))
            .env("ROLLCALL_ACTION", &call.action)
            .env("ROLLCALL_CALLER", &call.caller)
            .env("ROLLCALL_REQUEST_ID", &call.request_id)
            .env("ROLLCALL_DEVICE_ID", &*call.device_id)
            .env("ROLLCALL_NAMESPACE", &*call.namespace)
            .env("ROLLCALL_GROUP", &call.group)
            .env("ROLLCALL_CONTENT_TYPE", &call.content_type)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let (group, pipes) = spawn(command).map_err(|error| {
            // The system's error does not tell whether the program or its interpreter is missing.
            let problem = program::check(&self.program, env::var_os("PATH").as_deref()).err();
            self.failed("cannot start", problem.map_or(error, io::Error::other)).not_started()
        })?;
        let (Some(stdin), Some(stdout), Some(stderr)) = pipes else {
            return Err(self.failed("cannot start", ErrorKind::BrokenPipe.into()));
        };
        let filters = Filters::of(&group, &stdin);
        Ok((Process { group, stdin: Some(stdin), filters }, stdout, stderr))
    }

    pub(super) fn failed(&self, what: &str, error: io::Error) -> HandlerError {
        HandlerError::new(format!("{}: {what}: {error}", self.program))
    }

    /// Fails with the end of `output` and of standard error, unless the process has succeeded.
    pub(super) async fn check_exit(
        &self,
        call: &Call,
        status: ExitStatus,
        output: &[u8],
        mut tail: Output,
        mut stderr: ChildStderr,
    ) -> Result<(), HandlerError> {
        if let Ok(End::Open) = platform::read_rest(&mut stderr, |part| tail.add(part)).await {
            self.keep_open(stderr);
        }
        if status.success() {
            return Ok(());
        }
        Err(exit_error(format!("{}: {status}", self.program), &call.payload, output, &tail.into_bytes()))
    }

    /// Drains a pipe that a background process has inherited. Without a reader, its next write
    /// would raise SIGPIPE.
    fn keep_open(&self, mut pipe: impl AsyncRead + Unpin + Send + 'static) {
        // At the limit, the pipe is closed instead.
        let Ok(permit) = Arc::clone(&self.kept_pipes).try_acquire_owned() else { return };
        tokio::spawn(async move {
            let mut part = [0; 4096];
            while let Ok(1..) = pipe.read(&mut part).await {}
            drop(permit);
        });
    }
}

impl Handler for Exec {
    async fn handle(&self, call: Call) -> Result<Reply, HandlerError> {
        let failed = |what: &str, error: io::Error| self.failed(what, error);
        let mut running = Running { exec: self, parts: None };
        let (process, stdout, stderr) = running.parts.insert(self.spawn(&call, Group::spawn)?);
        let (mut reply, mut tail) = (Output::Whole(Vec::new()), Output::Tail(Vec::new()));
        let streamed = Notify::new();
        let pass_on = async {
            let fed = async {
                feed(&mut process.stdin, &call.payload)
                    .await
                    .map_err(|error| ("cannot write to standard input", error))?;
                process.stdin = None;
                Ok(())
            };
            let read = async {
                let read = match &call.link {
                    Some(link) => stream(link, stdout, &streamed).await,
                    None => reply.read(&mut *stdout).await,
                };
                read.map_err(|error| ("cannot read standard output", error))
            };
            // Standard error only appears in error messages, so a read error can be ignored.
            let quoted = async {
                let _ = tail.read(&mut *stderr).await;
                Ok(())
            };
            tokio::try_join!(fed, read, quoted)?;
            future::pending::<Result<(), (&str, io::Error)>>().await
        };
        // A plain call waits for the exit rather than for EOF: background processes may hold the
        // pipes open indefinitely.
        let ended = async {
            if call.link.is_some() {
                // Until the process is reaped, a cancellation can still kill its group.
                streamed.notified().await;
            }
            process.group.wait().await
        };
        let status = tokio::select! {
            ended = ended => ended.map_err(|error| failed("cannot wait for the process", error))?,
            Err((what, error)) = pass_on => return Err(failed(what, error)),
        };
        process.stdin = None;
        let filters = process.filters;
        let mut has_continued = false;
        let rest = async {
            if !status.success() {
                drop(timeout(limits::OUTPUT_SILENCE, join(reply.read(stdout), tail.read(stderr))).await);
                return Ok(());
            }
            // This read gets the rest of what the program has written itself.
            if let Ok(read) = timeout(limits::OUTPUT_BUFFERED, reply.read(stdout)).await {
                return read;
            }
            tokio::select! {
                read = reply.read_until_silent(stdout, filters, &mut has_continued) => read,
                // A filter may write to both pipes.
                never = tail.read(stderr).then(|_| future::pending()) => never,
            }
        };
        // End before the deadline, so that the caller learns what the program has done.
        let remaining = call.remaining().filter(|_| call.link.is_none());
        let wait = remaining.map_or(Duration::MAX, |remaining| remaining * 3 / 4);
        match timeout(wait, rest).await {
            Ok(read) => read.map_err(|error| failed("cannot read standard output", error))?,
            Err(_) if status.success() && (has_continued || filters.are_running().await) => {
                let problem = "a background process is still writing to it; start that with >/dev/null 2>&1";
                return Err(failed("succeeded, but its output has not ended", io::Error::other(problem)));
            }
            Err(_) => {}
        }
        let Some((process, mut stdout, stderr)) = running.parts.take() else {
            return Err(failed("cannot read standard output", ErrorKind::BrokenPipe.into()));
        };
        drop(process);
        let answered = platform::read_rest(&mut stdout, |part| reply.add(part)).await;
        if let Ok(End::Open) = answered {
            self.keep_open(stdout);
        }
        let reply = reply.into_bytes();
        self.check_exit(&call, status, &reply, tail, stderr).await?;
        answered.map_err(|error| failed("cannot read standard output", error))?;
        Ok(Reply::from(reply))
    }
}

/// The process of a call. If the call ends first, the process is terminated in the background.
struct Running<'a> {
    exec: &'a Exec,
    parts: Option<(Process, ChildStdout, ChildStderr)>,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        // Without a runtime or a permit, dropping the process kills it immediately.
        if let Some((mut process, stdout, stderr)) = self.parts.take()
            && let Ok(runtime) = Handle::try_current()
            && let Ok(permit) = Arc::clone(&self.exec.kept_pipes).try_acquire_owned()
        {
            self.exec.keep_open(stdout);
            self.exec.keep_open(stderr);
            runtime.spawn(async move {
                process.group.terminate(limits::TERMINATION_GRACE).await;
                drop((process, permit));
            });
        }
    }
}

/// Streams standard output. Opens the stream even if the process stays silent, as `tail -f` may, so
/// that the call's deadline does not end it. Notifies `ended` at the end of the output.
async fn stream(link: &StreamLink, stdout: &mut (impl AsyncRead + Unpin), ended: &Notify) -> io::Result<()> {
    let mut first = Vec::with_capacity(limits::CHUNK_BYTES);
    if let Ok(Ok(0)) = timeout(limits::SILENT_PROCESS, stdout.read_buf(&mut first)).await {
        // The process has closed its output, and has probably exited. If so, its status ends the call.
        ended.notify_one();
        sleep(limits::SILENT_PROCESS).await;
    }
    link.send(first.into(), "").await?;
    link.send_all(stdout).await?;
    ended.notify_one();
    Ok(())
}

/// A handler's process. The fields are dropped in order, so the process is killed before it could
/// mistake a cancellation for the end of its input.
pub(super) struct Process {
    pub(super) group: Group,
    pub(super) stdin: Option<ChildStdin>,
    filters: Filters,
}

/// Writes `bytes` to standard input. The process is not required to read all of them.
pub(super) async fn feed(stdin: &mut Option<ChildStdin>, bytes: &[u8]) -> io::Result<()> {
    let Some(stdin) = stdin else { return Ok(()) };
    match stdin.write_all(bytes).await.and(stdin.flush().await) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(()),
        other => other,
    }
}
