//! `rollcall calls`: shows the calls recorded by `sample` rules in group policies.

use std::time::{Duration, SystemTime};

use clap::{Args, Subcommand};
use futures::future::join_all;
use rollcall_proto::api::{
    ListSampledCallsRequest, ListSampledCallsResponse, Node, SampledCall,
    registry_service_client::RegistryServiceClient,
};
use rollcall_proto::control::escape;
use rollcall_server::policy_file;
use rollcall_transport::AuthorizedChannel;
use tokio::time::{sleep, timeout};

use super::{CliError, Exit, client, nodes, output};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &["rollcall calls tail", "rollcall calls tail --group demo --follow"];

/// How often nodes are polled for new samples.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long one poll of a node may take.
const POLL_TIMEOUT: Duration = Duration::from_secs(10);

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
    /// Filter by group; equivalent to GROUP
    #[arg(long = "group", value_name = "GROUP", conflicts_with = "group")]
    group_flag: Option<String>,
    /// Keep printing new calls until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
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
    /// Whether the previous poll failed.
    is_failing: bool,
}

impl Source {
    /// Reports when the node starts to fail, and when it recovers.
    fn report(&mut self, problem: Option<&CliError>) {
        let name = escape(&self.node.name);
        match (std::mem::replace(&mut self.is_failing, problem.is_some()), problem) {
            (false, Some(problem)) => {
                output::print_stderr(&format!("rollcall: the calls of {name} are missing: {problem}"))
            }
            (true, None) => output::print_stderr(&format!("rollcall: {name} responds again")),
            (false, None) | (true, Some(_)) => {}
        }
    }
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
        let mut sources: Vec<Source> = members
            .into_iter()
            .map(|node| Source { node, client: None, last: 0, is_failing: false })
            .collect();
        loop {
            let mut results = join_all(sources.iter_mut().map(|source| self.poll(source))).await;
            if results.iter().all(Result::is_err)
                && let Some(Err(problem)) = results.pop()
            {
                return Err(problem);
            }
            let mut calls = Vec::new();
            for (source, result) in sources.iter_mut().zip(results) {
                source.report(result.as_ref().err());
                calls.extend(result.into_iter().flatten().map(|call| (source.node.name.clone(), call)));
            }
            calls.sort_by_key(|(_, call)| call.time.and_then(|time| SystemTime::try_from(time).ok()));
            for (node, call) in calls {
                let mut line = policy_file::message_to_json("SampledCall", &call).map_err(CliError::Usage)?;
                line["node"] = node.into();
                output::print_json_line(&line)?;
            }
            if !self.follow {
                return Ok(());
            }
            sleep(INTERVAL).await;
        }
    }

    /// Like [`Self::ask`], but does not let a hung node hold up the others.
    async fn poll(&self, source: &mut Source) -> Result<Vec<SampledCall>, CliError> {
        let last = source.last;
        let result = timeout(POLL_TIMEOUT, self.ask(source)).await.unwrap_or_else(|_| {
            Err(CliError::Local(Exit::Unreachable, format!("no response within {POLL_TIMEOUT:?}")))
        });
        if result.is_err() {
            // The pages before the failure were dropped, so fetch them again.
            source.last = last;
        }
        result
    }

    /// Fetches the calls that a node has sampled since the previous poll.
    async fn ask(&self, source: &mut Source) -> Result<Vec<SampledCall>, CliError> {
        let mut client = match source.client.take() {
            Some(client) => client,
            None => RegistryServiceClient::new(self.nodes.connect_to(&source.node.api_addr).await?),
        };
        let group = self.group.as_deref().or(self.group_flag.as_deref());
        let mut all = Vec::new();
        loop {
            let request = ListSampledCallsRequest {
                namespace: self.namespace.clone(),
                group: policy_file::read_group(group.unwrap_or_default()).to_owned(),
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
