//! Connects CLI commands to the first reachable node.

use std::time::SystemTime;

use clap::Args;
use rollcall_proto::client::{CallError, Client, limits::ATTEMPTS};
use rollcall_server::{
    causes::innermost,
    config::{Environment, table::ADDR_VARIABLE},
    limits::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT, MAX_PAYLOAD_BYTES, MESSAGE_OVERHEAD_BYTES},
};
use rollcall_transport::{Access, AuthorizedChannel};
use tonic::transport::Endpoint;

use super::{
    CliError,
    contexts::Contexts,
    credentials::CredentialArgs,
    limits::{CLIENT_CONNECT, CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES},
    target::{CONTEXT_VARIABLE, Flags, Target, refuse_secrets},
};

/// Connection flags: the node addresses and the credentials.
#[derive(Debug, Clone, Args)]
pub struct Nodes {
    /// Comma-separated API addresses of nodes; the first reachable one is used [env: ROLLCALL_ADDR]
    /// [default: those of the current context, or else http://127.0.0.1:7400]
    #[arg(long, value_name = "URL,...", value_delimiter = ',')]
    addr: Vec<String>,
    /// Saved context to take the addresses, credentials and namespace from (see `rollcall context`)
    /// [env: ROLLCALL_CONTEXT]
    #[arg(long, value_name = "NAME", conflicts_with = "addr")]
    context: Option<String>,
    #[command(flatten)]
    access: CredentialArgs,
}

impl Nodes {
    pub(super) fn flags(&self) -> Flags<'_> {
        Flags { addr: &self.addr, context: self.context.as_deref(), credentials: &self.access }
    }

    /// Combines these flags with the environment variables and the saved contexts.
    ///
    /// # Errors
    /// Fails if they contradict each other, or if the context does not exist.
    pub(super) fn target(&self) -> Result<Target, CliError> {
        Target::resolve(self.flags(), &Environment::of_process(), Contexts::saved)
    }

    /// Connects to the first reachable node.
    ///
    /// # Errors
    /// Returns [`CliError::Unreachable`], with the error for each address, if no node is reachable.
    pub async fn connect(&self) -> Result<AuthorizedChannel, CliError> {
        let access = self.load_access()?;
        let mut tried = Vec::new();
        for address in self.addresses()? {
            match connect(&address, &access).await {
                Ok(channel) => return Ok(channel),
                Err(CliError::Unreachable(problems)) => tried.extend(problems),
                Err(other) => return Err(other),
            }
        }
        Err(CliError::Unreachable(tried))
    }

    /// Returns whether a cluster was named explicitly, by flag or environment variable.
    pub(super) fn is_explicit(&self) -> bool {
        let environment = Environment::of_process();
        let is_set = |variable| environment.variable(variable).is_some();
        !self.addr.is_empty() || self.context.is_some() || is_set(ADDR_VARIABLE) || is_set(CONTEXT_VARIABLE)
    }

    /// Returns a description and the expiry time of each configured credential.
    ///
    /// # Errors
    /// Fails if only one of the certificate and the key is set.
    pub(super) fn credentials_end(&self) -> Result<Vec<(String, SystemTime)>, CliError> {
        Ok(self.target()?.credentials.files().ends())
    }

    /// Connects to an address advertised by the cluster, using TLS if the configured addresses do.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub(super) async fn connect_to(&self, address: &str) -> Result<AuthorizedChannel, CliError> {
        self.connect_to_url(&self.url_of(address)?).await
    }

    /// Connects to one of the configured or advertised addresses.
    ///
    /// # Errors
    /// Fails if the node is unreachable.
    pub(super) async fn connect_to_url(&self, url: &str) -> Result<AuthorizedChannel, CliError> {
        connect(url, &self.load_access()?).await
    }

    /// Turns an advertised `host:port` into a URL, using `https` if any configured address does.
    ///
    /// # Errors
    /// See [`Self::target`].
    pub(super) fn url_of(&self, address: &str) -> Result<String, CliError> {
        let by_tls = self.addresses()?.iter().any(|given| given.starts_with("https://"));
        let scheme = if by_tls { "https" } else { "http" };
        Ok(format!("{scheme}://{address}"))
    }

    /// Loads the credentials, for commands that open their own connections.
    ///
    /// # Errors
    /// Fails if a credential file is unreadable or invalid.
    pub(super) fn load_access(&self) -> Result<Access, CliError> {
        self.target()?.credentials.load()
    }

    /// Builds a client for device calls, with enough attempts to try every node.
    ///
    /// # Errors
    /// Fails if an address is invalid.
    pub(super) fn client(&self) -> Result<Client, CliError> {
        let addresses = self.addresses()?;
        let attempts = ATTEMPTS.max(addresses.len().try_into().unwrap_or(u32::MAX));
        let client = Client::builder(addresses)
            .access(self.load_access()?)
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

    /// Returns the API addresses.
    ///
    /// # Errors
    /// See [`Self::target`].
    pub(super) fn addresses(&self) -> Result<Vec<String>, CliError> {
        Ok(self.target()?.addresses)
    }
}

/// Connects to one node.
///
/// # Errors
/// Fails if the address is invalid or the node is unreachable.
pub(super) async fn connect(address: &str, access: &Access) -> Result<AuthorizedChannel, CliError> {
    refuse_secrets(address)?;
    let connector = access.connector().until_stalled(CLIENT_CONNECT);
    let url = connector.url(address);
    let endpoint = Endpoint::from_shared(url)
        .map_err(|error| CliError::Usage(format!("--addr: `{address}` is not a URL: {error}")))?
        .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
        .keep_alive_timeout(KEEPALIVE_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES);
    endpoint
        .connect_with_connector(connector)
        .await
        .map(|channel| access.authorize(channel))
        .map_err(|error| CliError::Unreachable(vec![(address.to_owned(), innermost(&error))]))
}
