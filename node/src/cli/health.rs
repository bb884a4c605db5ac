//! `rollcall health`: checks the node on this machine, for probes and supervisors.

use std::time::Duration;

use clap::Args;
use http::Method;
use tokio::time::timeout;

use super::{CliError, Exit, format, local_node::LocalNode, output};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall health", "rollcall health --live --http-addr 127.0.0.1:7403"];

/// Arguments of `rollcall health`.
#[derive(Debug, Args)]
pub struct Health {
    /// Check only that the process responds, regardless of the cluster's state
    #[arg(long, conflicts_with = "ready")]
    live: bool,
    /// Check that the node is ready for calls (the default)
    #[arg(long)]
    ready: bool,
    /// How long to wait for a response
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = format::duration)]
    timeout: Duration,
    #[command(flatten)]
    local: LocalNode,
}

impl Health {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let path = if self.live { "/livez" } else { "/readyz" };
        let timed_out =
            || CliError::Local(Exit::Unreachable, format!("no response within {:?}", self.timeout));
        let request = async {
            let (status, lines) = self.local.ask(Method::GET, path).await?;
            Ok::<_, CliError>((status, lines.all().await.join("\n")))
        };
        let (status, body) = timeout(self.timeout, request).await.map_err(|_| timed_out())??;
        if status == 200 {
            output::print(&body)?;
            return Ok(());
        }
        Err(CliError::Local(Exit::Refused, format!("not ready: {body}")))
    }
}
