//! Connects CLI commands to the first reachable node.

use std::time::SystemTime;

use clap::Args;
use rollcall_proto::client::{
    CallError, Client,
    limits::{ATTEMPTS, HEADERS_BYTES},
};
use rollcall_server::{
    causes::innermost,
    config::{Environment, table::ADDR_VARIABLE},
    limits::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_PAYLOAD_BYTES, MESSAGE_OVERHEAD_BYTES},
};
use rollcall_transport::{Access, AuthorizedChannel};
use tonic::transport::Endpoint;

use super::{CliError, credentials::CredentialArgs, limits::CLIENT_CONNECT};

/// Connection flags: the node addresses and the credentials.
#[derive(Debug, Clone, Args)]
pub struct Nodes {
    /// Comma-separated API addresses of nodes; the first reachable one is used [env: ROLLCALL_ADDR]
    /// [default: http://127.0.0.1:7400]
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    pub addr: Vec<String>,
    #[command(flatten)]
    access: CredentialArgs,
}

impl Nodes {
    /// Connects to the first reachable node.
    ///
    /// # Errors
    /// Returns [`CliError::Unreachable`], with the error for each address, if no node is reachable.
    pub async fn connect(&self) -> Result<AuthorizedChannel, CliError> {
        let access = self.access.load()?;
        let mut tried = Vec::new();
        for address in self.addresses() {
            match connect(&address, &access).await {
                Ok(channel) => return Ok(channel),
                Err(CliError::Unreachable(problems)) => tried.extend(problems),
                Err(other) => return Err(other),
            }
        }
        Err(CliError::Unreachable(tried))
    }

    /// Returns whether the addresses were set explicitly, by flag or environment variable.
    pub(super) fn is_said(&self) -> bool {
        !self.addr.is_empty() || Environment::of_process().variable(ADDR_VARIABLE).is_some()
    }

    /// Returns a description and the expiry time of each configured credential.
    ///
    /// # Errors
    /// Fails if only one of the certificate and the key is set.
    pub(super) fn credentials_end(&self) -> Result<Vec<(String, SystemTime)>, CliError> {
        Ok(self.access.files(&Environment::of_process())?.ends())
    }

    /// Connects to an address advertised by the cluster, using TLS if the configured addresses do.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub(super) async fn connect_to(&self, address: &str) -> Result<AuthorizedChannel, CliError> {
        connect(&self.url_of(address), &self.access.load()?).await
    }

    /// Turns an advertised `host:port` into a URL, using `https` if any configured address does.
    pub(super) fn url_of(&self, address: &str) -> String {
        let by_tls = self.addresses().iter().any(|given| given.starts_with("https://"));
        let scheme = if by_tls { "https" } else { "http" };
        format!("{scheme}://{address}")
    }

    /// Loads the credentials, for commands that open their own connections.
    ///
    /// # Errors
    /// Fails if a credential file is unreadable or invalid.
    pub(super) fn load_access(&self) -> Result<Access, CliError> {
        self.access.load()
    }

    /// Builds a client for device calls, with enough attempts to try every node.
    ///
    /// # Errors
    /// Fails if an address is invalid.
    pub(super) fn client(&self) -> Result<Client, CliError> {
        let addresses = self.addresses();
        let attempts = ATTEMPTS.max(addresses.len().try_into().unwrap_or(u32::MAX));
        let client = Client::builder(addresses)
            .access(self.access.load()?)
            .attempts(attempts)
            .message_bytes(MAX_PAYLOAD_BYTES + MESSAGE_OVERHEAD_BYTES);
        client.build().map_err(|error| CliError::Usage(format!("--addr: {error}")))
    }

    /// Converts a failed call to a CLI error. If no node was reachable, connects again to report
    /// the error for each address.
    pub(super) async fn explain(&self, error: CallError) -> CliError {
        if error.unreachable
            && let Err(unreachable) = self.connect().await
        {
            let text = format!("{unreachable}\n  The call was not sent, so it was not executed.");
            return CliError::Local(unreachable.exit(), text);
        }
        error.into()
    }

    /// Returns the API addresses from `--addr`, else from the environment, else the default.
    pub(super) fn addresses(&self) -> Vec<String> {
        let variable = std::env::var(ADDR_VARIABLE).unwrap_or_default();
        let written: Vec<&str> = match self.addr.as_slice() {
            [] => variable.split(',').collect(),
            given => given.iter().map(String::as_str).collect(),
        };
        let parts = written.into_iter().map(str::trim).filter(|part| !part.is_empty());
        let named: Vec<String> = parts.map(String::from).collect();
        if named.is_empty() { vec!["http://127.0.0.1:7400".to_owned()] } else { named }
    }
}

/// Connects to one node.
///
/// # Errors
/// Fails if the address is invalid or the node is unreachable.
async fn connect(address: &str, access: &Access) -> Result<AuthorizedChannel, CliError> {
    let connector = access.connector().within(CLIENT_CONNECT);
    let url = connector.url(address);
    let endpoint = Endpoint::from_shared(url)
        .map_err(|error| CliError::Usage(format!("--addr: `{address}` is not a URL: {error}")))?
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .http2_max_header_list_size(HEADERS_BYTES);
    endpoint
        .connect_with_connector(connector)
        .await
        .map(|channel| access.authorize(channel))
        .map_err(|error| CliError::Unreachable(vec![(address.to_owned(), innermost(&error))]))
}
