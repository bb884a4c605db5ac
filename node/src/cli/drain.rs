//! `rollcall drain`: drains and stops a node, and shows the progress.

use std::error::Error;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use rollcall_proto::api::{
    DrainNodeRequest, DrainNodeResponse, DrainPhase, NodeState, cluster_service_client::ClusterServiceClient,
};
use rollcall_server::causes::innermost;
use serde_json::json;
use tonic::Status;

use super::{
    CliError, Exit, client, format, nodes,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall drain n2", "rollcall drain n2 --now --output json"];

/// Arguments of `rollcall drain`.
#[derive(Debug, Args)]
pub struct Drain {
    /// Name of the node
    name: String,
    /// Do not wait for the other voters; the cluster may lose its quorum
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Drain {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let node = nodes::named(self.nodes.connect().await?, &self.name).await?;
        let channel = self.nodes.connect_to(&node.api_addr).await.map_err(|error| match error {
            CliError::Unreachable(_) if node.state() == NodeState::Draining => {
                let text = format!("{} is already draining and accepts no callers; {STATUS_HINT}", self.name);
                CliError::Local(Exit::Refused, text)
            }
            error => error,
        })?;
        let request = DrainNodeRequest { name: self.name.clone(), now: self.now };
        let mut steps = ClusterServiceClient::new(channel).drain_node(request).await?.into_inner();
        let printer = ProgressPrinter::new(self.output.output);
        let mut last = DrainNodeResponse::default();
        let end = loop {
            match steps.message().await {
                Ok(Some(step)) => {
                    printer.step(&self.name, &step, &last)?;
                    last = step;
                }
                Ok(None) => break None,
                Err(status) => break Some(status),
            }
        };
        printer.bar.finish_and_clear();
        // The node exits once it has drained, so it does not matter how the stream ended.
        if last.phase() == DrainPhase::Drained {
            return printer.drained(&self.name, &last);
        }
        match end {
            Some(status) if status.source().is_none() => Err(status.into()),
            lost => Err(self.connection_lost(last.phase(), lost).await),
        }
    }

    /// Builds the error for a stream that broke before the node reported that it had drained.
    async fn connection_lost(&self, phase: DrainPhase, lost: Option<Status>) -> CliError {
        let name = &self.name;
        let problem = lost.map_or_else(|| "the stream ended".to_owned(), |lost| innermost(&lost));
        let known = if phase == DrainPhase::Draining {
            let seen = match self.nodes.connect().await {
                Ok(channel) => nodes::named(channel, name).await,
                Err(error) => Err(error),
            };
            // The drain continues without this command. Other nodes can report whether the node has
            // stopped, but not whether it drained cleanly.
            match seen {
                Ok(node) => {
                    format!(
                        "while it was draining; the other nodes report it as {}; {STATUS_HINT}",
                        format::state(&node)
                    )
                }
                Err(_) => format!("while it was draining, and no other node is reachable; {STATUS_HINT}"),
            }
        } else {
            "before it began to drain, so the drain was cancelled: try again".to_owned()
        };
        CliError::Local(Exit::Unreachable, format!("the connection to {name} was lost ({problem}) {known}"))
    }
}

/// The hint printed when the progress of a drain is unknown.
const STATUS_HINT: &str = "`rollcall nodes list` shows when it has stopped";

/// Shows progress as a spinner on a terminal, and as lines otherwise.
struct ProgressPrinter {
    form: Format,
    bar: ProgressBar,
}

impl ProgressPrinter {
    fn new(form: Format) -> Self {
        let style = ProgressStyle::with_template("{spinner} {msg} {elapsed}");
        let bar =
            ProgressBar::new_spinner().with_style(style.unwrap_or_else(|_| ProgressStyle::default_spinner()));
        Self { form, bar }
    }

    fn step(&self, name: &str, step: &DrainNodeResponse, last: &DrainNodeResponse) -> Result<(), CliError> {
        let text = to_text(name, step);
        self.bar.set_message(text.clone());
        self.bar.tick();
        let changed = to_text(name, last) != text;
        match self.form {
            Format::Json if step != last => output::print_json_line(&as_json(name, step))?,
            // Without a terminal the spinner is hidden.
            Format::Text if changed && self.bar.is_hidden() => output::print_line(&text)?,
            Format::Json | Format::Text => {}
        }
        Ok(())
    }

    /// Prints the final message in text mode. In JSON mode the last step already reports the phase.
    fn drained(&self, name: &str, last: &DrainNodeResponse) -> Result<(), CliError> {
        if self.form == Format::Text {
            let left = in_numbers(last);
            output::print_line(&format!("{name} has drained and is stopping ({left} left)"))?;
        }
        Ok(())
    }
}

fn to_text(name: &str, step: &DrainNodeResponse) -> String {
    match step.phase() {
        DrainPhase::Waiting => format!("{name} is waiting: {}", step.waits_for.join(", ")),
        _ => {
            let leads = if step.leads { ", still the leader" } else { "" };
            format!("{name} is draining: {}{leads}", in_numbers(step))
        }
    }
}

fn in_numbers(step: &DrainNodeResponse) -> String {
    format!("{} devices, {} calls in flight", step.sessions, step.calls_in_flight)
}

fn as_json(name: &str, step: &DrainNodeResponse) -> serde_json::Value {
    json!({
        "node": name,
        "phase": step.phase().as_str_name().trim_start_matches("DRAIN_PHASE_"),
        "waits_for": step.waits_for,
        "sessions": step.sessions,
        "calls_in_flight": step.calls_in_flight,
        "leads": step.leads,
    })
}
