//! `rollcall broadcast`: sends the same call to every device of a group, and prints each reply and a summary.

use std::{collections::BTreeMap, process::ExitCode, time::Duration};

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use rollcall_proto::{
    api::{BroadcastRequest, BroadcastSummary, InvokeResponse},
    client::{BroadcastItem, CallError},
};
use serde_json::{Value, json};

use super::{
    CliError, client, format,
    invoke::milliseconds,
    output::{self, Form, Output},
    payload_args::PayloadArgs,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall broadcast sign reload --rate 100 --device-timeout 5s"];

/// The group argument that matches all groups.
const ANY_GROUP: &str = "*";

/// Arguments of `rollcall broadcast`.
#[derive(Debug, Args)]
pub struct Broadcast {
    /// The group whose devices are called; with --label, `*` means all devices with these labels
    group: String,
    /// The action to call
    action: String,
    #[command(flatten)]
    payload: PayloadArgs,
    /// How long the whole broadcast may take [default: 10m]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    timeout: Option<Duration>,
    /// How long each device may take [default: the node's `default_timeout`]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    device_timeout: Option<Duration>,
    /// The most calls per second [default: the node's maximum, 10000]
    #[arg(long, value_name = "CALLS", default_value_t = 0, hide_default_value = true)]
    rate: u32,
    /// The most calls in flight [default: 256]
    #[arg(long, value_name = "CALLS", default_value_t = 0, hide_default_value = true)]
    in_flight: u32,
    /// Request id of the broadcast [default: chosen by the node]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    request_id: String,
    /// Each call may run more than once: the gateway may retry it
    #[arg(long)]
    idempotent: bool,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Broadcast {
    pub(super) async fn run(self) -> Result<ExitCode, CliError> {
        let (nodes, form) = (self.nodes.clone(), self.output.output);
        let (client, request) = (nodes.client()?, self.request().await?);
        let mut answers = match client.broadcast(request).await {
            Ok(answers) => answers,
            Err(error) => return Err(nodes.explain(error).await),
        };
        let progress = progress(answers.start().targets);
        if form == Form::Text {
            progress.suspend(|| output::say(&row("DEVICE", "OUTCOME", "NODE", "TIME", "ANSWER")))?;
        }
        while let Some(item) = answers.next().await? {
            match item {
                BroadcastItem::Result { device_id, result } => {
                    progress.suspend(|| match form {
                        Form::Text => output::say(&result_row(&device_id, &result)),
                        Form::Json => output::print_json_line(&result_json(&device_id, &result)),
                    })?;
                    progress.inc(1);
                }
                BroadcastItem::Summary(summary) => {
                    progress.finish_and_clear();
                    match form {
                        Form::Text => output::tell(&in_words(&summary)),
                        Form::Json => output::print_json_line(&summary_json(&summary))?,
                    }
                    let all = summary.answered == summary.targets;
                    return Ok(if all { ExitCode::SUCCESS } else { super::Exit::Refused.into() });
                }
            }
        }
        Err(CliError::Io(
            "the connection ended before the summary: some devices may not have been called".to_owned(),
        ))
    }

    async fn request(self) -> Result<BroadcastRequest, CliError> {
        Ok(BroadcastRequest {
            payload: self.payload.payload().await?,
            namespace: self.payload.namespace,
            group: if self.group == ANY_GROUP { String::new() } else { self.group },
            action: self.action,
            content_type: self.payload.content_type,
            metadata: self.payload.metadata.into_iter().collect(),
            labels: self.payload.labels.into_iter().collect(),
            request_id: self.request_id,
            idempotent: self.idempotent,
            timeout: format::to_proto(self.timeout),
            device_timeout: format::to_proto(self.device_timeout),
            rate_per_second: self.rate,
            in_flight: self.in_flight,
            min_index: 0,
        })
    }
}

/// Creates a progress bar, which is drawn only if stderr is a terminal.
fn progress(targets: u64) -> ProgressBar {
    let bar = ProgressBar::new(targets);
    if let Ok(style) = ProgressStyle::with_template("{bar:30} {pos}/{len} devices, {per_sec}, {elapsed}") {
        bar.set_style(style);
    }
    bar
}

fn row(device: &str, outcome: &str, node: &str, time: &str, answer: &str) -> String {
    let row = format!("{device:<24}  {outcome:<12}  {node:<8}  {time:>12}  {answer}");
    row.trim_end().to_owned()
}

fn result_row(device: &str, result: &Result<InvokeResponse, CallError>) -> String {
    match result {
        Ok(response) => {
            let total = response.timings.and_then(|timings| milliseconds(timings.total?));
            let (time, answer) =
                (total.unwrap_or_else(|| "-".to_owned()), format::first_line(&response.payload));
            row(device, "ANSWERED", &response.node, &time, &answer)
        }
        Err(error) => {
            let outcome = error.outcome.as_str_name().trim_start_matches("OUTCOME_");
            let why = format!("{}: {}", error.reason_name, error.message);
            row(device, outcome, error.node.as_deref().unwrap_or("-"), "-", &why)
        }
    }
}

fn in_words(summary: &BroadcastSummary) -> String {
    let took = summary.total.and_then(milliseconds).unwrap_or_else(|| "?".to_owned());
    let mut text = format!("{} devices: {} answered", summary.targets, summary.answered);
    for (count, words) in [
        (summary.not_executed, "not executed"),
        (summary.unknown, "unknown"),
        (summary.executed, "executed with an error"),
    ] {
        if count > 0 {
            text += &format!(", {count} {words}");
        }
    }
    text += &format!(", in {took}");
    for (reason, count) in summary.reasons.iter().collect::<BTreeMap<_, _>>() {
        text += &format!("\n  {reason}: {count}");
    }
    text
}

fn result_json(device: &str, result: &Result<InvokeResponse, CallError>) -> Value {
    match result {
        Ok(response) => {
            let total = response.timings.and_then(|timings| timings.total);
            let total =
                total.and_then(|total| Duration::try_from(total).ok()).map(|total| total.as_secs_f64());
            let mut value = json!({
                "device_id": device, "outcome": "ANSWERED", "node": response.node, "epoch": response.epoch,
                "content_type": response.content_type, "metadata": format::sorted(&response.metadata),
                "attempts": response.attempts, "total_s": total,
            });
            let (key, payload) = format::payload(&response.payload);
            value[key] = payload;
            value
        }
        Err(error) => {
            let mut value = format::failure(error);
            value["device_id"] = device.into();
            value
        }
    }
}

fn summary_json(summary: &BroadcastSummary) -> Value {
    let total = summary.total.and_then(|total| Duration::try_from(total).ok());
    json!({"summary": {
        "targets": summary.targets,
        "answered": summary.answered,
        "not_executed": summary.not_executed,
        "unknown": summary.unknown,
        "executed": summary.executed,
        "reasons": summary.reasons.iter().collect::<BTreeMap<_, _>>(),
        "total_s": total.map(|total| total.as_secs_f64()),
    }})
}
