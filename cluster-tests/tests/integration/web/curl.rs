//! Calls by `curl`, as the documents show them.

use std::process::{Output, Stdio};

use anyhow::{Context, ensure};
use tokio::process::Command;

/// A response, as `curl --include` prints it.
#[derive(Debug)]
pub(super) struct CurlResponse {
    pub(super) status: u16,
    headers: String,
    pub(super) body: Vec<u8>,
}

impl CurlResponse {
    /// The value of a header; empty if it is not there.
    pub(super) fn header(&self, name: &str) -> &str {
        let lines = self.headers.lines().filter_map(|line| line.split_once(": "));
        let named = lines.filter(|(header, _)| header.eq_ignore_ascii_case(name));
        named.map(|(_, value)| value).next().unwrap_or_default()
    }

    /// What its body says.
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }
}

/// The command that calls an action, `GROUP/ACTION` with a query if there is one, at the URL of a node.
pub(super) fn command(node: &str, action: &str, more: &[&str]) -> Command {
    let url = format!("{node}/v1/groups/{}", action.replacen('/', "/actions/", 1));
    let mut command = Command::new("curl");
    command.args(["--silent", "--show-error", "--include", "--request", "POST", &url]).args(more);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    command
}

/// Calls, and waits for the response.
pub(super) async fn call(node: &str, action: &str, more: &[&str]) -> anyhow::Result<CurlResponse> {
    answer(command(node, action, more).output().await?)
}

/// The response in what `curl` has printed.
pub(super) fn answer(output: Output) -> anyhow::Result<CurlResponse> {
    ensure!(output.status.success(), "curl: {}", String::from_utf8_lossy(&output.stderr));
    let mut rest = output.stdout.as_slice();
    loop {
        let end = rest.windows(4).position(|four| four == b"\r\n\r\n").context("no headers")?;
        let headers = String::from_utf8_lossy(&rest[..end]).into_owned();
        rest = &rest[end + 4..];
        let status = headers.split(' ').nth(1).context("no status")?.parse()?;
        // A server may first say that it waits for a long body.
        if status != 100 {
            return Ok(CurlResponse { status, headers, body: rest.to_vec() });
        }
    }
}
