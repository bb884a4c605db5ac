//! A `CommandService` client that repeats each request on the next node until it succeeds. Every
//! request that it offers is safe to repeat, provided that a new command has a key.

use std::{fmt::Debug, time::Duration};

use anyhow::{Context, bail};
use rollcall_proto::api::{
    CancelCommandRequest, CancelRolloutRequest, Command, CommandState, GetCommandRequest, GetRolloutRequest,
    ListCommandsRequest, Rollout, SendCommandRequest, StartRolloutRequest,
    command_service_client::CommandServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use tokio::time::{Instant, sleep, timeout};
use tonic::{Response, Status};

use crate::Cluster;

/// The timeout of the first attempt. It is short, so that requests are also repeated while they are in
/// flight. It doubles after each timeout, so that a slow cluster still completes them.
const FIRST_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_TIMEOUT: Duration = Duration::from_secs(16);
const BACKOFF: Duration = Duration::from_millis(100);
/// Longer than any scenario leaves the cluster without a quorum.
const GIVE_UP_AFTER: Duration = Duration::from_secs(90);

type NodeClient = CommandServiceClient<AuthorizedChannel>;

#[derive(Debug)]
pub(super) struct Client {
    nodes: Vec<NodeClient>,
    current: usize,
    /// The highest registry index that a response has reported, so that the client reads its writes.
    index: u64,
}

impl Client {
    /// Creates a client for the nodes that are running.
    pub(super) fn of(cluster: &Cluster) -> anyhow::Result<Self> {
        let nodes = cluster.running().into_iter().map(|node| Ok(NodeClient::new(node.api()?.channel)));
        Ok(Self { nodes: nodes.collect::<anyhow::Result<_>>()?, current: 0, index: 0 })
    }

    /// Returns a client that tries the node with the number `first` first.
    pub(super) fn starting_at(&self, first: usize) -> Self {
        Self { nodes: self.nodes.clone(), current: first, index: self.index }
    }

    pub(super) async fn send(&mut self, request: SendCommandRequest) -> anyhow::Result<Command> {
        let response =
            self.repeat(request, |mut node, it| async move { node.send_command(it).await }).await?;
        self.index = self.index.max(response.index);
        response.command.context("the response has no command")
    }

    pub(super) async fn get(&mut self, command_id: String) -> anyhow::Result<Command> {
        let request = GetCommandRequest { command_id, min_index: self.index };
        let response = self.repeat(request, |mut node, it| async move { node.get_command(it).await }).await?;
        response.command.context("the response has no command")
    }

    pub(super) async fn cancel(&mut self, command_id: String) -> anyhow::Result<Command> {
        let request = CancelCommandRequest { command_id };
        let response =
            self.repeat(request, |mut node, it| async move { node.cancel_command(it).await }).await?;
        response.command.context("the response has no command")
    }

    /// Lists the commands of `group` that are in one of `states`, or all if `states` is empty.
    pub(super) async fn list(
        &mut self,
        group: &str,
        states: &[CommandState],
    ) -> anyhow::Result<Vec<Command>> {
        let mut request = ListCommandsRequest {
            group: group.to_owned(),
            states: states.iter().map(|state| (*state).into()).collect(),
            page_size: 1_000,
            min_index: self.index,
            ..ListCommandsRequest::default()
        };
        let mut commands = Vec::new();
        loop {
            let list =
                |mut node: NodeClient, it: ListCommandsRequest| async move { node.list_commands(it).await };
            let page = self.repeat(request.clone(), list).await?;
            commands.extend(page.commands);
            if page.next_page_token.is_empty() {
                return Ok(commands);
            }
            request.page_token = page.next_page_token;
        }
    }

    pub(super) async fn start_rollout(&mut self, request: StartRolloutRequest) -> anyhow::Result<Rollout> {
        let response =
            self.repeat(request, |mut node, it| async move { node.start_rollout(it).await }).await?;
        response.rollout.context("the response has no rollout")
    }

    /// Returns a report that is at least as new as `known`.
    pub(super) async fn rollout(&mut self, known: &Rollout) -> anyhow::Result<Rollout> {
        let request = GetRolloutRequest {
            rollout_id: known.rollout_id.clone(),
            min_index: known.revision,
            wait: false,
        };
        let response = self.repeat(request, |mut node, it| async move { node.get_rollout(it).await }).await?;
        response.rollout.context("the response has no rollout")
    }

    pub(super) async fn cancel_rollout(&mut self, request: CancelRolloutRequest) -> anyhow::Result<()> {
        self.repeat(request, |mut node, it| async move { node.cancel_rollout(it).await }).await.map(drop)
    }

    async fn repeat<R, T, F>(&mut self, request: R, method: impl Fn(NodeClient, R) -> F) -> anyhow::Result<T>
    where
        R: Clone + Debug,
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let deadline = Instant::now() + GIVE_UP_AFTER;
        let mut max_wait = FIRST_TIMEOUT;
        loop {
            let node = self.nodes[self.current % self.nodes.len()].clone();
            let error = match timeout(max_wait, method(node, request.clone())).await {
                Ok(Ok(response)) => return Ok(response.into_inner()),
                Ok(Err(status)) => status.to_string(),
                Err(elapsed) => {
                    max_wait = MAX_TIMEOUT.min(2 * max_wait);
                    elapsed.to_string()
                }
            };
            if Instant::now() >= deadline {
                bail!("{request:?} has failed for {GIVE_UP_AFTER:?}, most recently with: {error}");
            }
            self.current += 1;
            sleep(BACKOFF).await;
        }
    }
}
