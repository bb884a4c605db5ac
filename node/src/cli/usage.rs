//! `rollcall usage`: shows a namespace's usage of the resources that all namespaces share.

use bytesize::ByteSize;
use clap::Args;
use rollcall_proto::api::{
    GetNamespaceUsageRequest, ResourceUsage, registry_service_client::RegistryServiceClient,
};
use serde_json::json;

use super::{
    CliError, client,
    output::{self, Format, Output},
    overload,
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall usage", "rollcall usage --namespace shop --output json"];

/// Arguments of `rollcall usage`.
#[derive(Debug, Args)]
pub struct Usage {
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

impl Usage {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let mut client = RegistryServiceClient::new(self.nodes.connect().await?);
        let request = GetNamespaceUsageRequest { namespace: self.namespace.clone() };
        let usage =
            overload::retry(async || client.get_namespace_usage(request.clone()).await).await?.into_inner();
        match self.output.output {
            Format::Json => {
                let resources = usage.resources.iter().map(|ResourceUsage { resource, used, limit, quota, per_node }| {
                    json!({ "resource": resource, "used": used, "limit": limit, "quota": quota, "per_node": per_node })
                });
                let resources: Vec<_> = resources.collect();
                output::print_json(
                    &json!({ "namespace": self.namespace, "node": usage.node, "resources": resources }),
                )?;
            }
            Format::Text => {
                let rows = usage.resources.iter().map(|resource| row(resource, &usage.node));
                output::print(&output::table(["resource", "used", "limit", "set by", "counted"], rows))?;
            }
        }
        Ok(())
    }
}

fn row(usage: &ResourceUsage, node: &str) -> [String; 5] {
    let is_size = usage.resource.ends_with("_bytes");
    let amount = |value: u64| if is_size { ByteSize(value).to_string() } else { value.to_string() };
    [
        usage.resource.clone(),
        amount(usage.used),
        amount(usage.limit),
        if usage.quota.is_some() { "quota" } else { "fair share" }.to_owned(),
        if usage.per_node { format!("on {node}") } else { "in the cluster".to_owned() },
    ]
}
