//! `rollcall streams`: lists and ends the open streams and tunnels of a device.

use std::time::Duration;

use clap::{Args, Subcommand};
use rollcall_proto::api::{
    EndStreamRequest, ListStreamsRequest, OpenStream, Reason, stream_service_client::StreamServiceClient,
};
use rollcall_proto::client::CallError;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::{
    CliError,
    devices::Common,
    format,
    output::{self, Format},
};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] =
    &["rollcall streams list demo-1", "rollcall streams end demo-1 5f0c2a9e41d7b386"];

const END_ATTEMPTS: u32 = 10;
const END_BACKOFF: Duration = Duration::from_millis(500);

#[derive(Debug, Subcommand)]
pub enum Streams {
    /// List a device's open streams and tunnels, with their callers.
    List(List),
    /// End a stream or tunnel; its caller may open another.
    End(End),
}

/// Arguments of `rollcall streams list`.
#[derive(Debug, Args)]
pub struct List {
    /// Id of the device
    device: String,
    #[command(flatten)]
    common: Common,
}

/// Arguments of `rollcall streams end`.
#[derive(Debug, Args)]
pub struct End {
    /// Id of the device
    device: String,
    /// Id of the stream, as shown by `rollcall streams list`
    id: String,
    #[command(flatten)]
    common: Common,
}

impl Streams {
    pub(super) async fn run(self) -> Result<(), CliError> {
        match self {
            Self::List(command) => list(command).await,
            Self::End(command) => end(command).await,
        }
    }
}

async fn list(List { device, common }: List) -> Result<(), CliError> {
    let request = ListStreamsRequest { namespace: common.namespace.clone(), device_id: device };
    let listed =
        StreamServiceClient::new(common.nodes.connect().await?).list_streams(request).await?.into_inner();
    for warning in &listed.warnings {
        output::print_stderr(&format!("rollcall: warning: some streams may be missing: {warning}"));
    }
    match common.form() {
        Format::Json => {
            let streams: Vec<_> = listed.streams.iter().map(as_json).collect();
            output::print_json(&json!({"streams": streams, "warnings": listed.warnings}))?;
        }
        Format::Text => {
            let header = ["id", "action", "caller", "address", "age", "state"];
            output::print(&output::table(header, listed.streams.into_iter().map(as_row)))?;
        }
    }
    Ok(())
}

async fn end(End { device, id, common }: End) -> Result<(), CliError> {
    let request = EndStreamRequest { namespace: common.namespace.clone(), device_id: device, id };
    let mut client = StreamServiceClient::new(common.nodes.connect().await?);
    let mut attempts = 1;
    let ended = loop {
        match client.end_stream(request.clone()).await {
            // The stream itself may be the cause of the overload.
            Err(status)
                if attempts < END_ATTEMPTS
                    && CallError::from(status.clone()).reason == Reason::Overloaded => {}
            result => break result?,
        }
        attempts += 1;
        sleep(END_BACKOFF).await;
    };
    let stream = ended.into_inner().stream.unwrap_or_default();
    match common.form() {
        Format::Json => output::print_json(&as_json(&stream))?,
        Format::Text => {
            output::print_line(&format!("Ended the stream of {} to {}", stream.caller, stream.action))?
        }
    }
    Ok(())
}

fn as_row(stream: OpenStream) -> [String; 6] {
    let caller = match stream.display_name.as_str() {
        "" => stream.caller,
        name => format!("{} ({name})", stream.caller),
    };
    let age = stream.start_time.and_then(format::age).unwrap_or_default();
    let state = if stream.confirmed { "open" } else { "unconfirmed" };
    [stream.id, stream.action, caller, stream.address, age, state.to_owned()]
}

fn as_json(stream: &OpenStream) -> Value {
    json!({
        "id": stream.id,
        "group": stream.group,
        "action": stream.action,
        "caller": stream.caller,
        "display_name": stream.display_name,
        "address": stream.address,
        "request_id": stream.request_id,
        "start_time": stream.start_time.map(|at| at.to_string()),
        "confirmed": stream.confirmed,
    })
}
