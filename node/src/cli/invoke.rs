//! `rollcall invoke`: calls a device, with a payload from an argument, a file or stdin.

use std::{io::Write, time::Duration};

use clap::Args;
use rollcall_proto::{
    api::{InvokeRequest, InvokeResponse, Outcome},
    client::CallError,
};
use serde_json::json;

use super::{
    CliError, client, format,
    output::{self, Form, Output},
    payload_args::PayloadArgs,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall invoke sign echo hello --device phone-1 --addr http://h1:7400,http://h2:7400 --timeout \
     5s --output json",
    "rollcall invoke sign echo @file --label site=hz1 --label floor=2 --idempotent --request-id r-1",
    "rollcall invoke sign echo - --affinity-key user-7 --namespace shop",
    "rollcall invoke sign echo",
];

/// Arguments of `rollcall invoke`.
#[derive(Debug, Args)]
pub struct Invoke {
    /// The group that the device belongs to
    group: String,
    /// The action to call
    action: String,
    #[command(flatten)]
    payload: PayloadArgs,
    /// The device to call [default: any device of the group]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    device: String,
    /// How long the call may take [default: the node's `default_timeout`]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    timeout: Option<Duration>,
    /// How long to wait for a device to connect, as a part of the timeout [default: not at all]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    connect_wait: Option<Duration>,
    /// Request id of the call [default: chosen by the node]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    request_id: String,
    /// The call may run more than once: it is sent again if nobody knows whether it ran
    #[arg(long)]
    idempotent: bool,
    /// Calls with the same key go to the same device while it has capacity
    #[arg(long, value_name = "KEY", default_value = "", hide_default_value = true)]
    affinity_key: String,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Invoke {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let (nodes, form) = (self.nodes.clone(), self.output.output);
        let response = match self.call().await {
            Ok(response) => response,
            Err(failed) => {
                if form == Form::Json {
                    output::print_json(&failed.as_json())?;
                }
                return Err(match failed {
                    Failed::Call(error) => nodes.explain(*error).await,
                    Failed::Before(error) => error,
                });
            }
        };
        match form {
            Form::Json => output::print_json(&as_json(&response))?,
            Form::Text => {
                output::until_read(write_payload(&response.payload))?;
                output::tell(&summary(&response));
            }
        }
        Ok(())
    }

    async fn call(self) -> Result<InvokeResponse, Failed> {
        let client = self.nodes.client().map_err(Failed::Before)?;
        let request = self.request().await.map_err(Failed::Before)?;
        client.invoke(request).await.map_err(|error| Failed::Call(Box::new(error)))
    }

    async fn request(self) -> Result<InvokeRequest, CliError> {
        Ok(InvokeRequest {
            payload: self.payload.payload().await?,
            namespace: self.payload.namespace,
            group: self.group,
            action: self.action,
            device_id: self.device,
            content_type: self.payload.content_type,
            metadata: self.payload.metadata.into_iter().collect(),
            labels: self.payload.labels.into_iter().collect(),
            affinity_key: self.affinity_key,
            request_id: self.request_id,
            idempotent: self.idempotent,
            connect_wait: format::to_proto(self.connect_wait),
            timeout: format::to_proto(self.timeout),
            min_index: 0,
        })
    }
}

/// The reason why `invoke` has no reply to print.
enum Failed {
    /// Nothing was sent, because a file or an address is invalid.
    Before(CliError),
    /// The call failed.
    Call(Box<CallError>),
}

impl Failed {
    fn as_json(&self) -> serde_json::Value {
        match self {
            Self::Before(error) => {
                let outcome = Outcome::NotExecuted.as_str_name().trim_start_matches("OUTCOME_");
                json!({ "outcome": outcome, "message": error.to_string() })
            }
            Self::Call(error) => format::failure(error),
        }
    }
}

/// Writes the payload to stdout unchanged. On a terminal, adds a final newline if there is none.
fn write_payload(payload: &[u8]) -> std::io::Result<()> {
    use std::io::IsTerminal;
    let mut out = std::io::stdout().lock();
    out.write_all(payload)?;
    if out.is_terminal() && !payload.ends_with(b"\n") {
        out.write_all(b"\n")?;
    }
    out.flush()
}

fn summary(response: &InvokeResponse) -> String {
    let times = response.timings.unwrap_or_default();
    let parts = [
        ("queue", times.queue),
        ("forward", times.forward),
        ("write", times.write),
        ("device", times.device),
    ];
    let parts: Vec<String> = parts
        .into_iter()
        .filter_map(|(name, time)| Some(format!("{name} {}", milliseconds(time?)?)))
        .collect();
    let total = times.total.and_then(milliseconds).unwrap_or_else(|| "?".to_owned());
    if let Some(rule) = response.metadata.get("rollcall-fallback").filter(|_| response.device_id.is_empty()) {
        return format!("no device: the rule `{rule}` answered in {total}, request {}", response.request_id);
    }
    let detail = if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) };
    format!(
        "{} on {} in {total}{detail}, epoch {}, request {}{}",
        response.device_id,
        response.node,
        response.epoch,
        response.request_id,
        if response.attempts > 1 { format!(", {} attempts", response.attempts) } else { String::new() },
    )
}

pub(super) fn milliseconds(time: prost_types::Duration) -> Option<String> {
    let time = Duration::try_from(time).ok()?;
    Some(format!("{:.3} ms", time.as_secs_f64() * 1_000.0))
}

/// Converts a reply to JSON.
pub(super) fn as_json(response: &InvokeResponse) -> serde_json::Value {
    let times = response.timings.unwrap_or_default();
    let seconds = |time: Option<prost_types::Duration>| {
        time.and_then(|time| Duration::try_from(time).ok()).map(|time| time.as_secs_f64())
    };
    let mut value = json!({
        "content_type": response.content_type,
        "metadata": format::sorted(&response.metadata),
        "device_id": response.device_id,
        "epoch": response.epoch,
        "node": response.node,
        "request_id": response.request_id,
        "attempts": response.attempts,
        "index": response.index,
        "cluster_id": response.cluster_id,
        "timings": {
            "queue_s": seconds(times.queue),
            "forward_s": seconds(times.forward),
            "write_s": seconds(times.write),
            "device_s": seconds(times.device),
            "total_s": seconds(times.total),
        },
    });
    let (key, payload) = format::payload(&response.payload);
    value[key] = payload;
    value
}
