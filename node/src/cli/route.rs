//! `rollcall route explain`: explains why a device, or any device of a group, can or cannot be
//! reached from a node.

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    ExplainRouteRequest, ExplainRouteResponse, Failure, registry_service_client::RegistryServiceClient,
};
use rollcall_proto::control::escape;
use serde_json::{Value, json};

use super::{
    CliError,
    devices::Common,
    format, nodes,
    output::{self, Format},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall route explain demo-1 --from n2", "rollcall route explain --group demo --action echo"];

#[derive(Debug, Subcommand)]
pub enum Route {
    /// Explain whether a call can reach a device or group, step by step.
    ///
    /// The nodes check the call as they would a real one, but do not send it and charge no limits.
    Explain(Explain),
}

/// Arguments of `rollcall route explain`.
#[derive(Debug, Args)]
pub struct Explain {
    /// Id of the device
    #[arg(required_unless_present = "group")]
    device: Option<String>,
    /// Group to call [default: a group of the device]
    #[arg(long)]
    group: Option<String>,
    /// Action to call [default: an action of the device]
    #[arg(long, required_unless_present = "device")]
    action: Option<String>,
    /// Only consider devices with this label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Metadata of the call, which policy rules can match (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = format::key_value)]
    metadata: Vec<(String, String)>,
    /// Request id of the call, which decides whether rules for a percentage of calls apply
    #[arg(long, value_name = "ID")]
    request_id: Option<String>,
    /// Explain the call of this caller, such as token:shop (for administrators) [default: you]
    #[arg(long, value_name = "NAME")]
    caller: Option<String>,
    /// Name of the node where the call starts [default: the node that receives the request]
    #[arg(long, visible_alias = "node", value_name = "NAME", default_value = "", hide_default_value = true)]
    from: String,
    #[command(flatten)]
    common: Common,
}

impl Route {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let Self::Explain(explain) = self;
        let (form, mut channel) = (explain.common.form(), explain.common.nodes.connect().await?);
        if !explain.from.is_empty() {
            channel = nodes::channel_to(channel, &explain.common.nodes, &explain.from).await?;
        }
        let request = ExplainRouteRequest {
            namespace: explain.common.namespace,
            device_id: explain.device.unwrap_or_default(),
            from: explain.from,
            group: explain.group.unwrap_or_default(),
            action: explain.action.unwrap_or_default(),
            labels: explain.labels.into_iter().collect(),
            metadata: explain.metadata.into_iter().collect(),
            request_id: explain.request_id.unwrap_or_default(),
            caller: explain.caller.unwrap_or_default(),
        };
        let route = RegistryServiceClient::new(channel).explain_route(request).await?.into_inner();
        match form {
            Format::Json => output::print_json(&as_json(&route))?,
            Format::Text => output::print(&in_words(&route))?,
        }
        Ok(())
    }
}

fn as_json(route: &ExplainRouteResponse) -> Value {
    let steps: Vec<Value> = route
        .steps
        .iter()
        .map(|step| json!({"name": step.name, "ok": step.ok, "detail": step.detail}))
        .collect();
    json!({
        "reachable": route.reachable,
        "failure": route.failure.as_ref().map(|failure| {
            json!({"reason": reason(failure), "message": failure.message, "rule": failure.rule})
        }),
        "caller": route.caller,
        "group": route.group,
        "action": route.action,
        "from": route.from,
        "steps": steps,
        "device": route.device.as_ref().map(format::device),
        "round_trip_s": seconds(route),
        "index": route.index,
        "cluster_id": route.cluster_id,
    })
}

fn reason(failure: &Failure) -> &'static str {
    failure.reason().as_str_name().trim_start_matches("REASON_")
}

fn seconds(route: &ExplainRouteResponse) -> Option<f64> {
    let time = route.round_trip?;
    std::time::Duration::try_from(time).ok().map(|time| time.as_secs_f64())
}

fn in_words(route: &ExplainRouteResponse) -> String {
    let verdict = if route.reachable { "reachable" } else { "NOT reachable" };
    let rows = route.steps.iter().map(|step| {
        let ok = if step.ok { "ok" } else { "NO" };
        [step.name.clone(), ok.to_owned(), step.detail.clone()]
    });
    let result =
        route.failure.as_ref().map(|failure| format!(": the call would fail with {}", reason(failure)));
    format!(
        "{verdict} from {}{}\n{}",
        escape(&route.from),
        result.unwrap_or_default(),
        output::table(["step", "", "found"], rows)
    )
}
