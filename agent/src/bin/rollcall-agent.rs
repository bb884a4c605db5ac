//! The `rollcall-agent` binary. Sets up logging and signal handling, then calls [`cli::run`].

use std::process::ExitCode;

use anyhow::Context;
use clap::Parser;
use rollcall_agent::cli::{self, Options};
use tokio::signal::unix::{SignalKind, signal};

fn main() -> anyhow::Result<ExitCode> {
    // Fall back to running the agent in this process if the child cannot be spawned.
    if cli::is_first_process()
        && let Ok(ended) = cli::run_as_child()
    {
        return Ok(ended);
    }
    attach()
}

// One thread is enough for a connection, and avoids waking a second one for each call. Handlers
// that may block get their own thread.
#[tokio::main(flavor = "current_thread")]
async fn attach() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if let Err(error) = options.log() {
        eprintln!("error: invalid log level: {error}");
        return Ok(ExitCode::from(2));
    }
    let mut terminate = signal(SignalKind::terminate()).context("failed to install the SIGTERM handler")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("failed to install the SIGINT handler")?;
    let stop = async move {
        tokio::select! {
            _ = terminate.recv() => "SIGTERM",
            _ = interrupt.recv() => "SIGINT",
        }
    };
    cli::run(options, stop).await
}
