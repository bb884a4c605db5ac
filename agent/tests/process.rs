//! Runs the `rollcall-agent` binary without the developer's proxies and options.

use std::process::Stdio;

use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    process::Command,
};

use crate::node::within;

pub(crate) fn agent() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rollcall-agent"));
    command.env_clear().stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Expects the agent to exit with the code for an invalid configuration, and returns its message.
pub(crate) async fn configuration_error(agent: &mut Command) -> String {
    let output = within("waiting for the agent to exit", agent.output()).await;
    let output = output.expect("failed to run the agent");
    let message = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(output.status.code(), Some(2), "{message}");
    message
}

/// Returns `log` up to and including the first line that contains `text`.
pub(crate) async fn log_until(log: impl AsyncRead + Unpin, text: &str) -> String {
    let mut reader = BufReader::new(log);
    let mut lines = String::new();
    while !lines.contains(text) {
        let what = format!("waiting for {text:?} after {lines:?}");
        let read = within(&what, reader.read_line(&mut lines)).await.expect("failed to read the log");
        assert!(read > 0, "the log ended without {text:?}: {lines}");
    }
    lines
}
