//! `rollcall calls`: shows the calls recorded by `sample` rules in group policies.

use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    ListSampledCallsRequest, ListSampledCallsResponse, Node, SampledCall,
    registry_service_client::RegistryServiceClient,
};
use rollcall_server::policy_file;
use rollcall_transport::AuthorizedChannel;
use tokio::time::sleep;

use super::{CliError, client, nodes, output};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall calls tail", "rollcall calls tail sign --follow"];

/// How often nodes are polled for new samples.
const INTERVAL: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub enum Calls {
    /// Print recently sampled calls, one JSON object per line.
    ///
    /// A `sample` rule in a group's policy selects the calls that each node keeps in memory.
    Tail(Tail),
}

/// Arguments of `rollcall calls tail`.
#[derive(Debug, Args)]
pub struct Tail {
    /// Only show calls to this group (`*` for all groups)
    group: Option<String>,
    /// Keep printing new calls until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Namespace to use
    #[arg(long, default_value = "default")]
    namespace: String,
    #[command(flatten)]
    nodes: client::Nodes,
}

/// The polling state of one node.
struct Source {
    node: Node,
    /// `None` until a poll succeeds, and again after one fails.
    client: Option<RegistryServiceClient<AuthorizedChannel>>,
    /// The sequence number of the last sample received.
    last: u64,
}

impl Calls {
    pub(super) async fn run(self) -> Result<(), CliError> {
        let Self::Tail(tail) = self;
        output::while_read(tail.run()).await
    }
}

impl Tail {
    async fn run(self) -> Result<(), CliError> {
        let members = nodes::all(self.nodes.connect().await?).await?;
        let mut sources: Vec<Source> =
            members.into_iter().map(|node| Source { node, client: None, last: 0 }).collect();
        loop {
            let (mut calls, mut problems) = (Vec::new(), Vec::new());
            for source in &mut sources {
                match self.ask(source).await {
                    Ok(more) => calls.extend(more.into_iter().map(|call| (source.node.name.clone(), call))),
                    Err(problem) => problems.push((source.node.name.clone(), problem)),
                }
            }
            if problems.len() == sources.len()
                && let Some((_, problem)) = problems.pop()
            {
                return Err(problem);
            }
            calls.sort_by_key(|(_, call)| call.time.and_then(|time| SystemTime::try_from(time).ok()));
            for (node, call) in calls {
                let mut line = policy_file::message_to_json("SampledCall", &call).map_err(CliError::Usage)?;
                line["node"] = node.into();
                output::print_json_line(&line)?;
            }
            if !self.follow {
                problems
                    .iter()
                    .for_each(|(node, problem)| output::tell(&format!("rollcall: {node}: {problem}")));
                return Ok(());
            }
            sleep(INTERVAL).await;
        }
    }

    /// Fetches the calls that a node has sampled since the previous poll.
    async fn ask(&self, source: &mut Source) -> Result<Vec<SampledCall>, CliError> {
        let mut client = match source.client.take() {
            Some(client) => client,
            None => RegistryServiceClient::new(self.nodes.connect_to(&source.node.api_addr).await?),
        };
        let mut all = Vec::new();
        loop {
            let request = ListSampledCallsRequest {
                namespace: self.namespace.clone(),
                group: policy_file::read_group(self.group.as_deref().unwrap_or_default()).to_owned(),
                after: source.last,
            };
            let answer = client.list_sampled_calls(request).await?.into_inner();
            let ListSampledCallsResponse { calls, last, node: _ } = answer;
            source.last = last;
            if calls.is_empty() {
                source.client = Some(client);
                return Ok(all);
            }
            all.extend(calls);
        }
    }
}
