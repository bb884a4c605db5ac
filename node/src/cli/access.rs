//! `rollcall access`: shows and replaces the access rules stored in the cluster.

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    GetAccessRulesRequest, SetAccessRulesRequest, SetAccessRulesResponse,
    cluster_service_client::ClusterServiceClient,
};
use rollcall_proto::control::escape_json;
use serde_json::json;

use super::{
    CliError, client,
    output::{self, Format, Output},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall access get --output json",
    concat!(
        r#"printf '%s\n' '[[roles]]' 'name = "all"' 'members = ["anyone"]' '[[roles.allow]]' "#,
        r#"'may = ["invoke", "read", "watch", "administer", "attach"]' "#,
        r#"{namespaces,groups,actions,devices}' = ["*"]' > access.toml && rollcall access set access.toml"#
    ),
    "rollcall access clear",
];

#[derive(Debug, Subcommand)]
pub enum AccessCommand {
    /// Print the stored access rules.
    Get(Common),
    /// Store access rules in the cluster, where they override all but `revoked` in the nodes' files.
    ///
    /// Refuses rules that do not mean what they say.
    Set {
        /// Access rules file, in the same format as for the `access` setting
        #[arg(value_name = "FILE")]
        file: PathBuf,
        /// Fail unless the stored rules have this version (etag)
        #[arg(long, value_name = "ETAG", default_value = "", hide_default_value = true)]
        etag: String,
        #[command(flatten)]
        common: Common,
    },
    /// Remove the stored access rules, so that each node uses its local file again.
    Clear {
        /// Fail unless the stored rules have this version (etag)
        #[arg(long, value_name = "ETAG", default_value = "", hide_default_value = true)]
        etag: String,
        #[command(flatten)]
        common: Common,
    },
}

/// Connection and output flags shared by the subcommands.
#[derive(Debug, Args)]
pub struct Common {
    #[command(flatten)]
    pub(super) nodes: client::Nodes,
    #[command(flatten)]
    pub(super) output: Output,
}

impl AccessCommand {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::Get(common) => common.get().await,
            Self::Set { file, etag, common } => common.set(read(&file)?, etag).await,
            Self::Clear { etag, common } => common.set(String::new(), etag).await,
        }
    }
}

/// Names the nodes that could not confirm a change of access.
pub(super) fn warn_of_down_nodes(nodes: &[String]) {
    for node in nodes {
        output::print_stderr(&format!(
            "rollcall: warning: {node} is down or cut off, and applies the change when it rejoins the cluster"
        ));
    }
}

fn read(file: &Path) -> Result<String, CliError> {
    let text = rollcall_transport::read_text(file)
        .map_err(|error| CliError::Usage(format!("cannot read {}: {error}", file.display())))?;
    if text.trim().is_empty() {
        return Err(CliError::Usage(format!(
            "{} is empty: storing it would deny all access",
            file.display()
        )));
    }
    Ok(text)
}

impl Common {
    async fn get(self) -> Result<(), CliError> {
        let mut client = ClusterServiceClient::new(self.nodes.connect().await?);
        let stored = client.get_access_rules(GetAccessRulesRequest {}).await?.into_inner();
        match self.output.output {
            Format::Json => output::print_json(&json!({
                "text": stored.text,
                "etag": stored.etag,
                "index": stored.index,
                "cluster_id": stored.cluster_id,
            }))?,
            Format::Text if stored.etag.is_empty() => {
                output::print("# no access rules are stored: each node uses its local file")?;
            }
            Format::Text => {
                let text = stored.text.replace("\r\n", "\n");
                output::print(&format!("# version {}\n{}", stored.etag, escape_json(text.trim_end())))?;
            }
        }
        Ok(())
    }

    async fn set(self, text: String, etag: String) -> Result<(), CliError> {
        let mut client = ClusterServiceClient::new(self.nodes.connect().await?);
        let done = client.set_access_rules(SetAccessRulesRequest { text, etag }).await?.into_inner();
        let SetAccessRulesResponse { etag, index, cluster_id, down_nodes } = done;
        warn_of_down_nodes(&down_nodes);
        match self.output.output {
            Format::Json => {
                output::print_json(&json!({ "etag": etag, "index": index, "cluster_id": cluster_id }))?
            }
            Format::Text if etag.is_empty() => output::print("removed the stored access rules")?,
            Format::Text => output::print(&format!("stored as version {etag}"))?,
        }
        Ok(())
    }
}
