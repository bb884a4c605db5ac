//! Helpers that make calls with `curl`, as the documentation does.

use std::{
    path::PathBuf,
    process::{Output, Stdio},
};

use anyhow::{Context, ensure};
use rollcall_cluster_tests::require;
use tokio::process::Command;

/// A response, as `curl --include` prints it.
#[derive(Debug)]
pub(super) struct CurlResponse {
    pub(super) status: u16,
    headers: String,
    pub(super) body: Vec<u8>,
}

impl CurlResponse {
    /// Returns the value of a header, or an empty string if it is absent.
    pub(super) fn header(&self, name: &str) -> &str {
        let lines = self.headers.lines().filter_map(|line| line.split_once(": "));
        let named = lines.filter(|(header, _)| header.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value).next().unwrap_or_default()
    }

    /// Returns the body as a string.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The path of `curl`.
pub(super) struct Curl(pub(super) PathBuf);

impl Curl {
    /// Finds `curl`, or reports NOT RUN.
    pub(super) fn require() -> Option<Self> {
        require("curl").map(Self)
    }

    /// Builds a command for the node at the URL `node`. `action` is `GROUP/ACTION` with an optional
    /// query.
    pub(super) fn command(&self, node: &str, action: &str, more: &[&str]) -> Command {
        let url = format!("{node}/v1/groups/{}", action.replacen('/', "/actions/", 1));
        let mut command = Command::new(&self.0);
        command.args(["--silent", "--show-error", "--include", "--request", "POST", &url]).args(more);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
        command
    }

    /// Makes a call and waits for the response.
    pub(super) async fn call(&self, node: &str, action: &str, more: &[&str]) -> anyhow::Result<CurlResponse> {
        answer(self.command(node, action, more).output().await?)
    }
}

/// Parses the response from the output of `curl`.
pub(super) fn answer(output: Output) -> anyhow::Result<CurlResponse> {
    ensure!(output.status.success(), "curl failed: {}", String::from_utf8_lossy(&output.stderr));
    let mut rest = output.stdout.as_slice();
    loop {
        let end = rest
            .windows(4)
            .position(|four| four == b"\r\n\r\n")
            .context("response has no complete header block")?;
        let headers = String::from_utf8_lossy(&rest[..end]).into_owned();
        rest = &rest[end + 4..];
        let status = headers.split(' ').nth(1).context("response has no status code")?.parse()?;
        // Skip the `100 Continue` that may precede the response to a large request.
        if status != 100 {
            return Ok(CurlResponse { status, headers, body: rest.to_vec() });
        }
    }
}
