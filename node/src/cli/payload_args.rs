//! Arguments shared by the commands that send calls: payload, namespace, labels and metadata.

use bytes::Bytes;
use clap::Args;
use tokio::io::AsyncReadExt;

use super::{CliError, format};

#[derive(Debug, Args)]
pub(super) struct PayloadArgs {
    /// The payload: text, @FILE, or - for stdin
    payload: Option<String>,
    /// The namespace of the group and its devices
    #[arg(long, default_value = "default")]
    pub(super) namespace: String,
    /// A label that the device must have; may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) labels: Vec<(String, String)>,
    /// Metadata for the handler on the device; may be repeated
    #[arg(long = "metadata", value_name = "KEY=VALUE", value_parser = format::key_value)]
    pub(super) metadata: Vec<(String, String)>,
    /// The media type of the payload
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
