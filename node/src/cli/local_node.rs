//! Sends HTTP requests to the node on this machine, at the address given in the node's settings.

use std::{
    error::Error,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr},
    path::PathBuf,
};

use bytes::Bytes;
use clap::Args;
use http::{Method, Request};
use http_body_util::{BodyExt, Empty, combinators::UnsyncBoxBody};
use hyper_util::{client::legacy::Client, rt::TokioExecutor};
use rollcall_server::{
    causes::innermost,
    config::{Environment, Layers, SettingFlags, table, value},
};
use rollcall_transport::{ClientFiles, Connector, Trust};

use super::{CliError, Exit};

/// Flags that locate the local node.
#[derive(Debug, Args)]
pub(super) struct LocalNode {
    /// TOML file with the node's settings [env: ROLLCALL_CONFIG]
    #[arg(long, value_name = "PATH")]
    config: Option<PathBuf>,
    /// Address of the node's HTTP listener, if not set in the file or by ROLLCALL_HTTP_ADDR
    /// [default: 0.0.0.0:7403]
    #[arg(long, value_name = "IP:PORT")]
    http_addr: Option<String>,
}

impl LocalNode {
    pub(super) fn configured_by(config: PathBuf) -> Self {
        Self { config: Some(config), http_addr: None }
    }

    /// Sends a request to the HTTP listener and returns the status code and the streaming body.
    ///
    /// # Errors
    /// Fails if the settings are invalid or the node does not respond.
    pub(super) async fn ask(&self, method: Method, path: &str) -> Result<(u16, Lines), LocalNodeError> {
        let (address, connector) = self.listener().map_err(LocalNodeError::Unclear)?;
        let request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", connector.url(&address.to_string())))
            .body(Empty::<Bytes>::new())
            .map_err(|error| LocalNodeError::Unclear(CliError::Usage(error.to_string())))?;
        let client = Client::builder(TokioExecutor::new()).build(connector);
        let answer = client.request(request).await.map_err(|error| LocalNodeError::of(address, &error))?;
        let status = answer.status().as_u16();
        Ok((
            status,
            Lines {
                body: answer.into_body().map_err(|error| error.to_string()).boxed_unsync(),
                rest: String::new(),
            },
        ))
    }

    /// Returns the address of the node's HTTP listener and the first problem in the settings, if
    /// any. Problems are not fatal, because the file may have been written for a newer version with
    /// additional settings.
    ///
    /// # Errors
    /// Fails if the address itself is invalid.
    pub(super) fn address(&self) -> Result<(SocketAddr, Option<CliError>), CliError> {
        let (layers, problems) = Layers::gather_lenient(&self.flags(), &Environment::of_process());
        let address = layers.parsed(&table::HTTP_ADDR, value::socket)?;
        Ok((address, problems.into_iter().next().map(CliError::from)))
    }

    /// Returns the node's advertised peer address, or an empty string if its settings are invalid.
    pub(super) fn peer_addr(&self) -> String {
        let (layers, _) = Layers::gather_lenient(&self.flags(), &Environment::of_process());
        layers.get(&table::ADVERTISE_PEER_ADDR).text
    }

    fn flags(&self) -> SettingFlags {
        let given = self.http_addr.iter().map(|address| (&table::HTTP_ADDR, address.clone())).collect();
        SettingFlags { config: self.config.clone(), given }
    }

    /// Returns the address to connect to and a connector. A wildcard address is replaced with
    /// loopback. If the node has a certificate, the connector uses TLS and trusts only that
    /// certificate.
    fn listener(&self) -> Result<(SocketAddr, Connector), CliError> {
        let layers = Layers::gather(&self.flags(), &Environment::of_process())?;
        let mut address = layers.parsed(&table::HTTP_ADDR, value::socket)?;
        if address.ip().is_unspecified() {
            address.set_ip(match address.ip() {
                IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
                IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
            });
        }
        let certificate = layers.get(&table::TLS_CERT).text;
        if certificate.is_empty() {
            return Ok((address, Connector::default().for_web()));
        }
        let files = ClientFiles { trust: Trust::Pinned(certificate.into()), identity: None };
        let connector = Connector::tls_only(files).map_err(|error| CliError::Usage(error.to_string()))?;
        Ok((address, connector.for_web()))
    }
}

/// A failure to reach the local node.
#[derive(Debug)]
pub(super) enum LocalNodeError {
    /// Nothing listens on the node's address, so the node is not running.
    Gone(CliError),
    /// The request failed, but the node may be running. For example, the settings may be wrong, or
    /// the node may still be using an older certificate than the one on disk.
    Unclear(CliError),
}

impl LocalNodeError {
    fn of(address: SocketAddr, error: &(dyn Error + 'static)) -> Self {
        let problem = innermost(error);
        let cli_error =
            CliError::Local(Exit::Unreachable, format!("the node at {address} does not respond: {problem}"));
        if is_refused(error) { Self::Gone(cli_error) } else { Self::Unclear(cli_error) }
    }
}

/// Returns whether `error` or one of its sources is a refused connection.
fn is_refused(error: &(dyn Error + 'static)) -> bool {
    let has_refused_kind = |error: &io::Error| error.kind() == io::ErrorKind::ConnectionRefused;
    error.downcast_ref().is_some_and(has_refused_kind) || error.source().is_some_and(is_refused)
}

impl From<LocalNodeError> for CliError {
    fn from(error: LocalNodeError) -> Self {
        match error {
            LocalNodeError::Gone(error) | LocalNodeError::Unclear(error) => error,
        }
    }
}

/// Splits a streaming response body into lines.
pub(super) struct Lines {
    body: UnsyncBoxBody<Bytes, String>,
    rest: String,
}

impl Lines {
    /// Returns the next line, or `None` at the end of the body.
    pub(super) async fn next(&mut self) -> Option<String> {
        loop {
            if let Some((line, rest)) = self.rest.split_once('\n') {
                let line = line.to_owned();
                self.rest = rest.to_owned();
                return Some(line);
            }
            let frame = self.body.frame().await?.ok()?;
            self.rest.push_str(&String::from_utf8_lossy(frame.data_ref().map_or(&[][..], |data| data)));
        }
    }

    /// Collects the remaining lines.
    pub(super) async fn all(mut self) -> Vec<String> {
        let mut lines = Vec::new();
        while let Some(line) = self.next().await {
            lines.push(line);
        }
        lines
    }
}
