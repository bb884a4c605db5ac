//! A client connection that reconnects and retries when a node fails. It is used by
//! `rollcall commands watch` and to wait for a rollout, both of which can run for hours.

use std::{error::Error, time::Duration};

use rollcall_proto::api::command_service_client::CommandServiceClient;
use rollcall_transport::AuthorizedChannel;
use tokio::time::{Instant, sleep};
use tonic::{Code, Response, Status};
use tonic_types::StatusExt;

use super::{CliError, client::Nodes, exit::Exit, output};

/// The delay before a request is retried.
pub(super) const RETRY_DELAY: Duration = Duration::from_millis(500);

type Client = CommandServiceClient<AuthorizedChannel>;

pub(super) struct Connection {
    nodes: Nodes,
    client: Client,
    /// How long to keep retrying one request.
    retry_timeout: Duration,
}

impl Connection {
    /// Connects to the first reachable node.
    ///
    /// # Errors
    /// Fails if no node is reachable. This is not retried, because the address is probably wrong.
    pub(super) async fn open(nodes: Nodes, retry_timeout: Duration) -> Result<Self, CliError> {
        let client = CommandServiceClient::new(nodes.connect().await?);
        Ok(Self { nodes, client, retry_timeout })
    }

    pub(super) fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// Opens a new connection, which also reloads the credentials. Keeps the existing connection if
    /// no node can be reached.
    pub(super) async fn reconnect(&mut self) {
        if let Ok(channel) = self.nodes.connect().await {
            self.client = CommandServiceClient::new(channel);
        }
    }

    /// Sends an idempotent request, reconnecting and retrying after transient errors.
    ///
    /// # Errors
    /// Fails on a permanent error, or if transient errors last longer than `retry_timeout`.
    pub(super) async fn retry<Q: Clone, R, F: Future<Output = Result<Response<R>, Status>>>(
        &mut self,
        request: Q,
        send: impl Fn(Client, Q) -> F,
    ) -> Result<R, CliError> {
        let began = Instant::now();
        let mut is_reported = false;
        loop {
            let status = match send(self.client.clone(), request.clone()).await {
                Ok(response) => return Ok(response.into_inner()),
                Err(status) => status,
            };
            if !is_transient(&status) {
                return Err(status.into());
            }
            if began.elapsed() >= self.retry_timeout {
                let text =
                    format!("{}; stored commands and rollouts continue without the CLI", status.message());
                return Err(CliError::Local(Exit::Unreachable, text));
            }
            if !std::mem::replace(&mut is_reported, true) {
                output::print_stderr(&format!("rollcall: {}; retrying", status.message()));
            }
            sleep(RETRY_DELAY).await;
            self.reconnect().await;
        }
    }
}

/// Returns whether the connection has failed, or the node is stopping, overloaded or without a
/// leader.
fn is_transient(status: &Status) -> bool {
    matches!(status.code(), Code::Unavailable | Code::Unknown | Code::Cancelled | Code::DeadlineExceeded)
        || status.source().is_some()
        || status.get_details_retry_info().is_some()
}
