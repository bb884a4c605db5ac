//! `rollcall log`: shows or changes the log filter of a running node.

use clap::Subcommand;
use rollcall_proto::api::{SetLogFilterRequest, cluster_service_client::ClusterServiceClient};
use serde_json::json;

use super::{
    CliError, client, nodes,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall log level", "rollcall log level info,rollcall_router=debug --node n2"];

#[derive(Debug, Subcommand)]
pub enum Log {
    /// Show a node's log filter, or change it until the next restart or reload.
    ///
    /// To change it permanently, set `log_level` in the node's configuration file and send SIGHUP
    /// to the process.
    Level {
        /// New filter, in the syntax of `log_level`, such as debug or info,rollcall_router=debug
        /// [default: show the current filter]
        #[arg(value_name = "FILTER", default_value = "", hide_default_value = true)]
        filter: String,
        /// Name of the node [default: the node that receives the request]
        #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
        node: String,
        #[command(flatten)]
        nodes: client::Nodes,
        #[command(flatten)]
        output: Output,
    },
}

impl Log {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let Self::Level { filter, node, nodes, output } = self;
        let mut channel = nodes.connect().await?;
        if !node.is_empty() {
            channel = nodes::channel_to(channel, &nodes, &node).await?;
        }
        let request = SetLogFilterRequest { name: node, filter };
        let answer = ClusterServiceClient::new(channel).set_log_filter(request).await?.into_inner();
        match output.output {
            Format::Json => output::print_json(
                &json!({ "node": answer.node, "former": answer.former, "filter": answer.filter }),
            )?,
            Format::Text if answer.former == answer.filter => {
                output::print_line(&format!("{}: log level is {}", answer.node, answer.filter))?;
            }
            Format::Text => {
                output::print_line(&format!(
                    "{}: log level is {} (was {})",
                    answer.node, answer.filter, answer.former
                ))?;
            }
        }
        Ok(())
    }
}
