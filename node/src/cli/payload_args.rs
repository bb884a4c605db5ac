//! Arguments shared by the commands that send calls: payload, namespace, labels and metadata.

use bytes::Bytes;
use clap::Args;
use serde::de::IgnoredAny;

use super::{CliError, format};

#[derive(Debug, Args)]
pub(super) struct PayloadArgs {
    /// Payload: a string, @FILE to read a file, or - to read stdin
    payload: Option<String>,
    /// JSON payload, given like PAYLOAD; it is validated and sent as application/json. Without a
    /// value, this flag is short for --output json
    #[arg(long, value_name = "JSON", conflicts_with_all = ["payload", "content_type"])]
    json: Option<String>,
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    pub(super) namespace: String,
    /// Only use devices with this label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) labels: Vec<(String, String)>,
    /// Metadata to pass to the device's handler (repeatable)
    #[arg(long = "metadata", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) metadata: Vec<(String, String)>,
    /// Media type of the payload
    #[arg(long, value_name = "TYPE", default_value = "", hide_default_value = true)]
    pub(super) content_type: String,
}

impl PayloadArgs {
    /// Returns the payload's media type.
    pub(super) fn content_type(&self) -> String {
        if self.json.is_some() { "application/json".to_owned() } else { self.content_type.clone() }
    }

    /// Returns the payload, reading it from a file or stdin if the argument asks for that.
    pub(super) async fn payload(&self) -> Result<Bytes, CliError> {
        let payload = self.read().await?;
        if self.json.is_none() {
            return Ok(payload);
        }
        let json = rollcall_transport::as_utf8(payload.into());
        match serde_json::from_slice::<IgnoredAny>(&json) {
            Ok(_) => Ok(json.into()),
            Err(error) => Err(CliError::Usage(format!(
                "the value of --json is not valid JSON: {error}\n  hint: to print the result as JSON, use \
                 --output json"
            ))),
        }
    }

    async fn read(&self) -> Result<Bytes, CliError> {
        match self.json.as_deref().or(self.payload.as_deref()) {
            None => Ok(Bytes::new()),
            Some("-") => {
                let (mut bytes, mut pieces) = (Vec::new(), super::pipes::stdin());
                while let Some(piece) = pieces.recv().await {
                    bytes.extend_from_slice(&piece?);
                }
                Ok(bytes.into())
            }
            Some(text) => match text.strip_prefix('@') {
                Some(path) => tokio::fs::read(path).await.map(Bytes::from).map_err(|error| {
                    CliError::Usage(format!("cannot read the payload from {path}: {error}"))
                }),
                None => Ok(Bytes::copy_from_slice(text.as_bytes())),
            },
        }
    }
}
