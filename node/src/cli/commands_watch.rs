//! `rollcall commands watch`: prints commands and their changes until Ctrl-C.
//!
//! A node ends a watch when the connection reaches `max_connection_age` or the node stops. The CLI
//! then opens a new watch, which starts by listing all commands again. The CLI prints only the
//! commands that have changed.

use std::{collections::HashMap, time::Duration};

use rollcall_proto::api::{Command, WatchCommandsRequest};
use tokio::time::sleep;

use super::{
    CliError,
    client::Nodes,
    commands_connection::{Connection, RETRY_DELAY},
    commands_format::{as_json, in_words},
    output::{self, Format},
};

pub(super) async fn run(nodes: Nodes, request: WatchCommandsRequest, form: Format) -> Result<(), CliError> {
    let mut connection = Connection::open(nodes, Duration::MAX).await?;
    // The last printed version of each command. Commands that the cluster has deleted are removed
    // after each complete listing.
    let mut printed = HashMap::new();
    loop {
        let mut changes = connection
            .retry(request.clone(), |mut client, request| async move { client.watch_commands(request).await })
            .await?;
        let mut earlier = std::mem::take(&mut printed);
        // Ignore stream errors here. A permanent error is reported when the next watch is opened.
        while let Ok(Some(change)) = changes.message().await {
            let Some(command) = change.command else {
                earlier = HashMap::new();
                continue;
            };
            let version = version_of(&command);
            if earlier.remove(&command.command_id).as_ref() != Some(&version) {
                match form {
                    Format::Json => output::print_json_line(&as_json(&command))?,
                    Format::Text => output::print_line(&in_words(&command))?,
                }
            }
            printed.insert(command.command_id, version);
        }
        // If the stream ended during the listing, keep the commands that were not listed yet, so
        // that they are not printed again.
        printed.extend(earlier);
        sleep(RETRY_DELAY).await;
        connection.reconnect().await;
    }
}

fn version_of(command: &Command) -> (i32, u32, String) {
    (command.state, command.attempts, command.held_by.clone())
}
