//! Copies bytes in both directions between a tunnel and its local end.

use std::{
    future,
    io::{self, IsTerminal},
    pin::pin,
    process::ExitCode,
    sync::OnceLock,
};

use bytes::BytesMut;
use rollcall_proto::{
    api::Reason,
    client::{CallError, ReplyStream, TunnelWriter},
};
use rollcall_session::stream::PROCESS_OUTPUT;
use rollcall_transport::{TunnelSocket, limits::RESET_GRACE};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, Interest},
    net::tcp::ReadHalf,
    signal::unix::SignalKind,
    sync::oneshot,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use crate::cli::{
    CliError, Exit,
    pipes::{self, Printed},
};

/// The size of the buffer for reads from a local connection.
const READ_BYTES: usize = 512 * 1024;
/// How much more a client may write, after its server has closed, before it reads the server's last bytes.
const DISCARD_BYTES: u64 = 64 * 1024 * 1024;

pub(super) async fn forward_stdio(
    mut reader: ReplyStream,
    mut writer: TunnelWriter,
) -> Result<ExitCode, CliError> {
    let stop = pipes::stop_signal()?;
    let input = async {
        let mut stdin = pipes::stdin();
        while let Some(piece) = unless_failed(&mut writer, stdin.recv()).await? {
            writer.feed(piece?).await?;
        }
        Ok(writer.finish().await?)
    };
    let is_process = reader.head().content_type == PROCESS_OUTPUT;
    let mut code = ExitCode::SUCCESS;
    let output = async {
        let printed = pipes::print(&mut reader).await?;
        if is_process && printed == Printed::UntilClosed {
            // Closing the tunnel kills the process, which has not succeeded yet.
            code = Exit::Interrupted.into();
        }
        // Nobody expects to have to end the input of a terminal.
        if is_process || printed == Printed::UntilClosed || io::stdin().is_terminal() {
            return Ok(AfterOutput::End);
        }
        pipes::close_stdout()?;
        Ok(AfterOutput::AwaitInput)
    };
    let result = tokio::select! {
        // Ctrl-C also stops the process that writes to stdin, which must not pass for the end of the input.
        biased;
        signal = stop => match signal {
            // Print nothing, because OpenSSH sends SIGHUP to its proxy command when it is done.
            _ if signal == SignalKind::hangup() => Ok(Exit::Interrupted.into()),
            _ => Err(pipes::interrupted()),
        },
        result = both_directions(input, output) => result.map(|()| code),
    };
    reader.close().await;
    result
}

/// Waits for local `input`, unless the tunnel fails first.
async fn unless_failed<T>(writer: &mut TunnelWriter, input: impl Future<Output = T>) -> Result<T, CliError> {
    tokio::select! {
        biased;
        input = input => Ok(input),
        error = writer.failed() => Err(error.into()),
    }
}

/// Waits for `remote`, unless `reset` resolves first. A direction that waits for the device would
/// otherwise not notice that its local client is gone.
async fn unless_reset<T>(
    reset: impl Future,
    remote: impl Future<Output = Result<T, CallError>>,
) -> Result<T, CliError> {
    tokio::select! {
        biased;
        result = remote => Ok(result?),
        _ = reset => Err(io::Error::from(io::ErrorKind::ConnectionReset).into()),
    }
}

/// What becomes of a tunnel after its output has ended.
enum AfterOutput {
    AwaitInput,
    End,
}

/// Runs a tunnel's two directions. If one cannot write, the other still delivers what it has.
async fn both_directions(
    input: impl Future<Output = Result<(), CliError>>,
    output: impl Future<Output = Result<AfterOutput, CliError>>,
) -> Result<(), CliError> {
    let (mut input, mut output) = (pin!(input), pin!(output));
    tokio::select! {
        result = &mut output => match result {
            Ok(AfterOutput::AwaitInput) => input.await,
            Ok(AfterOutput::End) => Ok(()),
            Err(error @ CliError::Io(_)) => {
                drop(timeout(RESET_GRACE, input).await);
                Err(error)
            }
            Err(error) => Err(error),
        },
        result = &mut input => match result {
            // The local side has failed, so the device's side would not end.
            Err(error @ CliError::Io(_)) => Err(error),
            // Nor would it after a write that a node has refused.
            Err(CliError::Call(error)) if !matches!(error.reason, Reason::DeviceError | Reason::DeviceLost) => {
                Err(CliError::Call(error))
            }
            result => output.await.and(result),
        },
    }
}

pub(super) async fn forward_socket(
    mut socket: TunnelSocket,
    mut reader: ReplyStream,
    writer: TunnelWriter,
    stop: &CancellationToken,
) -> Result<(), CliError> {
    let (mut source, mut sink) = socket.split();
    // The kernel reports a reset only once. If a write gets the error, reads report a normal end.
    let reset = OnceLock::new();
    let output = async {
        loop {
            let next = unless_reset(sink.ready(Interest::ERROR), reader.next_piece()).await;
            if matches!(&next, Err(CliError::Call(error)) if error.reason == Reason::DeviceError) {
                // The server's last bytes may explain why it has closed.
                TunnelSocket::flush(&sink).await;
            }
            let Some(piece) = next? else { break };
            sink.write_all(&piece).await.inspect_err(|error| {
                // A broken pipe means that the client had completed its input before the reset.
                if error.kind() != io::ErrorKind::BrokenPipe {
                    reset.get_or_init(|| error.kind());
                }
            })?;
        }
        TunnelSocket::finish(sink).await?;
        Ok(AfterOutput::AwaitInput)
    };
    let (refused, unread) = oneshot::channel();
    let input = async {
        let result = send_input(&mut source, writer, &reset).await;
        if let Err(CliError::Call(error)) = &result {
            drop(refused.send((source, error.clone())));
        }
        result
    };
    let result = tokio::select! {
        result = both_directions(input, output) => result,
        error = discard_input(unread) => Err(CliError::Call(error)),
        () = stop.cancelled() => Ok(()),
    };
    drop(socket);
    reader.close().await;
    result
}

/// Discards the input that the device no longer takes, because a client may read only after it has
/// written its whole request. Returns the device's error if the client writes too much.
async fn discard_input(unread: oneshot::Receiver<(ReadHalf<'_>, Box<CallError>)>) -> Box<CallError> {
    if let Ok((source, error)) = unread.await
        && let Ok(DISCARD_BYTES) =
            tokio::io::copy(&mut source.take(DISCARD_BYTES), &mut tokio::io::sink()).await
    {
        return error;
    }
    future::pending().await
}

/// Sends a client's input through the tunnel. That includes the bytes before a reset, because a
/// client causes one merely by closing its socket with unread data.
async fn send_input(
    source: &mut ReadHalf<'_>,
    mut writer: TunnelWriter,
    reset: &OnceLock<io::ErrorKind>,
) -> Result<(), CliError> {
    let mut buffer = BytesMut::new();
    let error = loop {
        if buffer.capacity() < READ_BYTES / 8 {
            buffer.reserve(READ_BYTES);
        }
        let read = unless_failed(&mut writer, source.read_buf(&mut buffer)).await?;
        let abandoned = async {
            drop(source.ready(Interest::ERROR).await);
            sleep(RESET_GRACE).await;
        };
        match (read, reset.get()) {
            (Ok(0), None) => return unless_reset(abandoned, writer.finish()).await,
            (Ok(0), Some(kind)) => break io::Error::from(*kind),
            (Ok(_), _) => unless_reset(abandoned, writer.feed(buffer.split().freeze())).await?,
            (Err(error), _) => break error,
        }
    };
    drop(timeout(RESET_GRACE, writer.flush()).await);
    Err(error.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn tunnel_ends_after_a_write_that_the_device_never_received() {
        for (reason, ends) in [(Reason::Unauthenticated, true), (Reason::DeviceError, false)] {
            let mut error = CallError::from(tonic::Status::unknown("refused"));
            error.reason = reason;
            let tunnel = both_directions(async { Err(error.into()) }, std::future::pending());
            assert_eq!(timeout(RESET_GRACE, tunnel).await.is_ok(), ends, "{reason:?}");
        }
    }
}
