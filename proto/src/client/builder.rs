//! Client configuration.

use std::time::Duration;

use rollcall_transport::Access;
use thiserror::Error;
use tonic::transport::Endpoint;

use super::{
    Client, RetryBudget, limits,
    nodes::{Node, Nodes},
};
use crate::api::invoke_service_client::InvokeServiceClient;

/// An error returned by [`ClientBuilder::build`].
#[derive(Debug, Error)]
pub enum BuildError {
    /// The list of nodes is empty.
    #[error("at least one node address is required")]
    NoNodes,
    /// A node's address is invalid.
    #[error("invalid node address `{address}`: {problem}")]
    Address {
        /// The address as it was passed to the builder, without any password or query.
        address: String,
        /// The parse error.
        problem: tonic::transport::Error,
    },
}

/// Builds a [`Client`].
#[derive(Debug, Clone)]
pub struct ClientBuilder {
    nodes: Vec<String>,
    pub(super) timeout: Duration,
    pub(super) attempts: u32,
    pub(super) message_bytes: usize,
    pub(super) compression: bool,
    access: Access,
}

impl ClientBuilder {
    pub(super) fn new(nodes: Vec<String>) -> Self {
        let (timeout, attempts) = (limits::TIMEOUT, limits::ATTEMPTS);
        Self {
            nodes,
            timeout,
            attempts,
            message_bytes: limits::MESSAGE_BYTES,
            compression: true,
            access: Access::default(),
        }
    }

    /// Sets the timeout for calls that specify none. Defaults to [`limits::TIMEOUT`].
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout.min(limits::TIMEOUT_MAX);
        self
    }

    /// Sets the maximum number of attempts per call, including the first. 1 disables retries.
    /// Defaults to [`limits::ATTEMPTS`].
    #[must_use]
    pub fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts.max(1);
        self
    }

    /// Sets the maximum message size in bytes, which should be the nodes' `max_payload` plus 64
    /// KiB. Defaults to [`limits::MESSAGE_BYTES`].
    #[must_use]
    pub fn message_bytes(mut self, bytes: usize) -> Self {
        self.message_bytes = bytes;
        self
    }

    /// Sets whether devices may compress their replies, which the client then decompresses.
    /// Defaults to true.
    #[must_use]
    pub fn compression(mut self, enabled: bool) -> Self {
        self.compression = enabled;
        self
    }

    /// Sets the trusted CAs and the client's credentials. Defaults to the system's CAs and no
    /// credentials. The scheme of a node's URL determines whether the connection uses TLS.
    #[must_use]
    pub fn access(mut self, access: Access) -> Self {
        self.access = access;
        self
    }

    /// Builds the client, which connects lazily. Must be called within a Tokio runtime.
    ///
    /// # Errors
    ///
    /// Returns [`BuildError::NoNodes`] if the list of nodes is empty, and [`BuildError::Address`]
    /// if an address is invalid.
    pub fn build(self) -> Result<Client, BuildError> {
        let mut nodes = Vec::with_capacity(self.nodes.len());
        for address in &self.nodes {
            let connector = self.access.connector().until_stalled(limits::CONNECT_TIMEOUT);
            let url = connector.url(address);
            let endpoint = Endpoint::from_shared(url).map_err(|problem| BuildError::Address {
                address: rollcall_transport::redact_url(address),
                problem,
            })?;
            let endpoint = endpoint
                .http2_keep_alive_interval(limits::KEEPALIVE_INTERVAL)
                .keep_alive_timeout(limits::KEEPALIVE_TIMEOUT)
                .initial_connection_window_size(limits::WINDOW_BYTES)
                .initial_stream_window_size(limits::WINDOW_BYTES)
                .max_frame_size(limits::HTTP2_FRAME_BYTES);
            let channel = self.access.authorize(endpoint.connect_with_connector_lazy(connector.clone()));
            let client = InvokeServiceClient::new(channel.clone())
                .max_decoding_message_size(self.message_bytes)
                .max_encoding_message_size(self.message_bytes);
            nodes.push(Node::new(channel, client, connector, endpoint, self.access.clone()));
        }
        if nodes.is_empty() {
            return Err(BuildError::NoNodes);
        }
        let budget = RetryBudget::new(limits::RETRY_TOKENS, limits::RETRY_EARNS_MILLI);
        Ok(Client::new(Nodes::new(nodes), self, budget))
    }
}
