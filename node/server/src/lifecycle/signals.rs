//! Triggers shutdown on SIGTERM or SIGINT and, for the nodes of `rollcall dev`, when the parent
//! process exits.

use std::{io, thread};

use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

/// The exit code after a second signal: 128 plus SIGINT, following shell convention.
const INTERRUPTED: i32 = 130;

/// Returns a token that the first SIGTERM or SIGINT cancels. A second signal exits immediately.
///
/// # Errors
/// Fails if the signal handlers cannot be installed.
pub fn stop_on_signals() -> io::Result<CancellationToken> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let stop = CancellationToken::new();
    let token = stop.clone();
    tokio::spawn(async move {
        let name = tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        };
        tracing::info!(signal = name, "shutting down; send a second signal to exit immediately");
        token.cancel();
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        std::process::exit(INTERRUPTED);
    });
    Ok(stop)
}

/// Cancels `stop` when standard input closes, which indicates that the parent process has exited.
///
/// # Errors
/// Fails if the reader thread cannot be spawned.
pub fn stop_with_stdin(stop: CancellationToken) -> io::Result<()> {
    // Use a plain thread, because the runtime would wait at shutdown for a read that may never
    // return.
    let read = move || {
        let _ = io::copy(&mut io::stdin().lock(), &mut io::sink());
        tracing::warn!("the parent process has exited; shutting down");
        stop.cancel();
    };
    thread::Builder::new().name("stdin".to_owned()).spawn(read).map(drop)
}
