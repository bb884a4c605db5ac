//! Standard input and output for commands that pass a stream through, and the signals that end them.
//!
//! Each descriptor gets a detached thread. Tokio's blocking pool would keep the process from exiting
//! while a read or write is stuck.

use std::{
    fs::File,
    io::{self, Read},
    net::Shutdown,
    os::fd::AsFd,
    task::Poll,
    thread,
};

use bytes::Bytes;
use rollcall_proto::client::ReplyStream;
use socket2::SockRef;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
};

use super::{CliError, Exit, output, terminal::ReplyWriter};
use crate::cli::blocking::Blocking;
use crate::platform;

/// The size of one read from standard input.
const READ_BYTES: usize = 256 * 1024;

/// Returns the pieces of standard input. The channel closes at its end.
pub(super) fn stdin() -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let piece = match Blocking(io::stdin()).read(&mut buffer) {
                Ok(0) => return,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map(|length| Bytes::copy_from_slice(&buffer[..length])),
            };
            let has_failed = piece.is_err();
            if sender.blocking_send(piece).is_err() || has_failed {
                return;
            }
        }
    });
    receiver
}

/// How [`print`] ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Printed {
    Everything,
    /// Standard output has lost its reader, as after `| head -1`.
    UntilClosed,
}

/// Copies `stream` to standard output, unbuffered.
///
/// # Errors
/// Fails if the stream fails, after writing the bytes before the failure, or if a write fails.
pub(super) async fn print(stream: &mut ReplyStream) -> Result<Printed, CliError> {
    let mut out = ReplyWriter::new(File::from(io::stdout().as_fd().try_clone_to_owned()?));
    let (pieces, mut receiver) = mpsc::channel::<Bytes>(1);
    let (done, written) = oneshot::channel();
    thread::spawn(move || {
        let result = std::iter::from_fn(|| receiver.blocking_recv()).try_for_each(|piece| out.write(&piece));
        let result = result.and(out.finish());
        drop(receiver);
        drop(done.send(result));
    });
    let copying = async {
        while let Some(piece) = stream.next_piece().await? {
            if pieces.send(piece).await.is_err() {
                return Ok(Printed::UntilClosed);
            }
        }
        Ok(Printed::Everything)
    };
    let copied = tokio::select! {
        biased;
        copied = copying => copied,
        () = pieces.closed() => Ok(Printed::UntilClosed),
        () = output::reader_gone(io::stdout()) => Ok(Printed::UntilClosed),
    };
    drop(pieces);
    match written.await.unwrap_or_else(|_| Err(io::Error::other("the writing thread has failed"))) {
        Ok(()) => copied,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(Printed::UntilClosed),
        Err(error) => Err(CliError::Io(format!("cannot write to stdout: {error}"))),
    }
}

/// Signals the end of the output to its reader, while the process continues.
///
/// # Errors
/// Fails if `/dev/null` cannot take the place of standard output.
pub(super) fn close_stdout() -> io::Result<()> {
    // Closing has no effect on a socket that is also standard input. This fails for other files.
    let _ = SockRef::from(&io::stdout()).shutdown(Shutdown::Write);
    Ok(rustix::stdio::dup2_stdout(File::create("/dev/null")?)?)
}

/// Catches SIGINT, SIGTERM and SIGHUP from now on, so that streams can be closed before the process
/// exits. The returned future resolves to the first one that arrives.
///
/// # Errors
/// Fails if a signal handler cannot be installed.
pub(super) fn stop_signal() -> io::Result<impl Future<Output = SignalKind>> {
    // `nohup` ignores SIGHUP, and `sftp` ignores SIGINT for its proxy command.
    let optional = [SignalKind::interrupt(), SignalKind::hangup()];
    let kinds =
        optional.into_iter().filter(|kind| !platform::ignores(*kind)).chain([SignalKind::terminate()]);
    let mut signals = kinds.map(|kind| Ok((kind, signal(kind)?))).collect::<io::Result<Vec<_>>>()?;
    Ok(std::future::poll_fn(move |cx| {
        let arrived =
            signals.iter_mut().find_map(|(kind, signal)| signal.poll_recv(cx).is_ready().then_some(*kind));
        arrived.map_or(Poll::Pending, Poll::Ready)
    }))
}

/// Returns the error of a command that a signal has ended.
pub(super) fn interrupted() -> CliError {
    CliError::Local(Exit::Interrupted, "interrupted before the stream ended".to_owned())
}
