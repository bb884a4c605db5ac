//! `rollcall route explain`: explains why a device, or any device of a group, can or cannot be
//! reached from a node.

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    ExplainRouteRequest, ExplainRouteResponse, registry_service_client::RegistryServiceClient,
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
    Explain(Explain),
}

/// Arguments of `rollcall route explain`.
#[derive(Debug, Args)]
pub struct Explain {
    /// Id of the device
    #[arg(required_unless_present = "group")]
    device: Option<String>,
    /// Explain the route to any device in this group instead
    #[arg(long, conflicts_with = "device", requires = "action")]
    group: Option<String>,
    /// Action to call on the group
    #[arg(long, requires = "group")]
    action: Option<String>,
    /// Only consider devices with this label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value, requires = "group")]
    labels: Vec<(String, String)>,
    /// Name of the node where the call starts [default: the node that receives the request]
    #[arg(long, value_name = "NODE", default_value = "", hide_default_value = true)]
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
        "from": route.from,
        "steps": steps,
        "device": route.device.as_ref().map(format::device),
        "round_trip_s": seconds(route),
        "index": route.index,
        "cluster_id": route.cluster_id,
    })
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
    format!("{verdict} from {}\n{}", escape(&route.from), output::table(["step", "", "found"], rows))
}
