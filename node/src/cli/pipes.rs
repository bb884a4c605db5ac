//! Standard input and output for commands that pass a stream through, and the signals that end them.
//!
//! Each descriptor gets a detached thread. Tokio's blocking pool would keep the process from exiting
//! while a read or write is stuck.

use std::{
    fs::File,
    io::{self, Read, Write},
    os::fd::AsFd,
    task::Poll,
    thread,
};

use bytes::Bytes;
use rollcall_proto::client::ReplyStream;
use tokio::{
    signal::unix::{SignalKind, signal},
    sync::{mpsc, oneshot},
};

use super::{CliError, Exit};

/// The size of one read from standard input.
const READ_BYTES: usize = 256 * 1024;

/// Returns the pieces of standard input. The channel closes at its end.
pub(super) fn stdin() -> mpsc::Receiver<io::Result<Bytes>> {
    let (sender, receiver) = mpsc::channel(1);
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        loop {
            let piece = match io::stdin().read(&mut buffer) {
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

/// Copies `stream` to standard output, unbuffered. Losing the output's reader counts as success.
///
/// # Errors
/// Fails if the stream fails, after writing the bytes before the failure, or if a write fails.
pub(super) async fn print(stream: &mut ReplyStream) -> Result<(), CliError> {
    let mut out = File::from(io::stdout().as_fd().try_clone_to_owned()?);
    let (pieces, mut receiver) = mpsc::channel::<Bytes>(1);
    let (done, written) = oneshot::channel();
    thread::spawn(move || {
        let result =
            std::iter::from_fn(|| receiver.blocking_recv()).try_for_each(|piece| out.write_all(&piece));
        drop((out, receiver));
        drop(done.send(result));
    });
    let copying = async {
        while let Some(piece) = stream.next_piece().await? {
            // If the thread has failed, `written` has the cause.
            drop(pieces.send(piece).await);
        }
        Ok(())
    };
    let copied: Result<(), CliError> = tokio::select! {
        copied = copying => copied,
        () = pieces.closed() => Ok(()),
    };
    drop(pieces);
    let written = written.await.unwrap_or_else(|_| Err(io::Error::other("the writing thread has failed")));
    super::output::until_read(written)
        .map_err(|error| CliError::Io(format!("cannot write to stdout: {error}")))?;
    copied
}

/// Catches `kinds` from now on. The returned future resolves to the command's error when one arrives.
///
/// # Errors
/// Fails if a signal handler cannot be installed.
pub(super) fn interrupted(kinds: &[SignalKind]) -> io::Result<impl Future<Output = CliError> + use<>> {
    let mut signals = kinds.iter().map(|kind| signal(*kind)).collect::<io::Result<Vec<_>>>()?;
    Ok(std::future::poll_fn(move |cx| {
        match signals.iter_mut().any(|signal| signal.poll_recv(cx).is_ready()) {
            true => Poll::Ready(CliError::Local(
                Exit::Interrupted,
                "interrupted before the stream ended".to_owned(),
            )),
            false => Poll::Pending,
        }
    }))
}

/// The signals that ask any command to stop.
pub(super) const STOP: [SignalKind; 2] = [SignalKind::interrupt(), SignalKind::terminate()];
