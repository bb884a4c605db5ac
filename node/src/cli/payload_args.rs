//! Arguments shared by the commands that send calls: payload, namespace, labels and metadata.

use bytes::Bytes;
use clap::Args;
use tokio::io::AsyncReadExt;

use super::{CliError, format};

#[derive(Debug, Args)]
pub(super) struct PayloadArgs {
    /// Payload: a string, @FILE to read a file, or - to read stdin
    payload: Option<String>,
    /// Namespace of the group and its devices
    #[arg(long, default_value = "default")]
    pub(super) namespace: String,
    /// Only use devices with this label (repeatable)
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) labels: Vec<(String, String)>,
    /// Metadata to pass to the device's handler (repeatable)
    #[arg(long = "metadata", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) metadata: Vec<(String, String)>,
    /// Media type of the payload
    #[arg(long, value_name = "TYPE", default_value = "", hide_default_value = true)]
    pub(super) content_type: String,
}

impl PayloadArgs {
    /// Returns the payload, reading it from a file or stdin if the argument asks for that.
    pub(super) async fn payload(&self) -> Result<Bytes, CliError> {
        match self.payload.as_deref() {
            None => Ok(Bytes::new()),
            Some("-") => {
                let mut bytes = Vec::new();
                tokio::io::stdin().read_to_end(&mut bytes).await?;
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
