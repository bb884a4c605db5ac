//! A client for sending and inspecting device commands.

use std::time::Duration;

use anyhow::{Context, ensure};
use rollcall_proto::api::{
    CancelCommandRequest, Command, CommandState, GetCommandRequest, ListCommandsRequest, SendCommandRequest,
    SendCommandResponse, command_service_client::CommandServiceClient,
};
use rollcall_transport::AuthorizedChannel;
use tonic::Status;

use crate::{HEAL_TIMEOUT, Node, wait_until};

/// A `CommandService` client for one node.
#[derive(Debug, Clone)]
pub struct CommandClient {
    node: String,
    client: CommandServiceClient<AuthorizedChannel>,
}

/// Builds a request that sends a command with an empty payload to one device, or to the whole group if
/// `device_id` is empty.
pub fn command_to(device_id: &str, group: &str, action: &str) -> SendCommandRequest {
    SendCommandRequest {
        group: group.into(),
        action: action.into(),
        device_id: device_id.into(),
        all_devices: device_id.is_empty(),
        ..Default::default()
    }
}

impl CommandClient {
    pub fn of(node: &Node) -> anyhow::Result<Self> {
        Ok(Self { node: node.name.clone(), client: CommandServiceClient::new(node.api()?.channel) })
    }

    /// Sends `request` and returns the full response.
    pub async fn send(&self, request: SendCommandRequest) -> Result<SendCommandResponse, Status> {
        self.client.clone().send_command(request).await.map(tonic::Response::into_inner)
    }

    /// Stores a command for one device and returns the command id.
    pub async fn store(&self, request: SendCommandRequest) -> anyhow::Result<String> {
        let sent = self
            .send(request)
            .await
            .with_context(|| format!("failed to send a command through {}", self.node))?;
        Ok(sent.command.context("response has no command")?.command_id)
    }

    /// Fetches a command from the node's registry.
    pub async fn get(&self, command_id: &str) -> anyhow::Result<Command> {
        let request = GetCommandRequest { command_id: command_id.into(), min_index: 0 };
        let found = self.client.clone().get_command(request).await;
        let found = found.with_context(|| format!("GetCommand on {} failed for {command_id}", self.node))?;
        found.into_inner().command.context("response has no command")
    }

    /// Lists up to 1,000 commands of a device.
    pub async fn of_device(&self, device_id: &str) -> anyhow::Result<Vec<Command>> {
        let request =
            ListCommandsRequest { device_id: device_id.into(), page_size: 1_000, ..Default::default() };
        Ok(self.client.clone().list_commands(request).await?.into_inner().commands)
    }

    pub async fn cancel(&self, command_id: &str) -> Result<Option<Command>, Status> {
        let request = CancelCommandRequest { command_id: command_id.into() };
        Ok(self.client.clone().cancel_command(request).await?.into_inner().command)
    }

    /// Waits until a command is in `state`.
    pub async fn until(&self, command_id: &str, state: CommandState) -> anyhow::Result<Command> {
        self.until_within(command_id, state, HEAL_TIMEOUT).await
    }

    /// Like `until`, with a custom timeout.
    pub async fn until_within(
        &self,
        command_id: &str,
        state: CommandState,
        max_wait: Duration,
    ) -> anyhow::Result<Command> {
        let what = format!("command {command_id} is {}", state.as_str_name());
        wait_until(&what, max_wait, async || {
            let command = self.get(command_id).await?;
            ensure!(command.state() == state, "{command:?}");
            Ok(command)
        })
        .await
    }
}
