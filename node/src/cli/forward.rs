//! `rollcall forward`: connects local ports, or stdin and stdout, to TCP ports or processes of a device.

mod copy;
mod listen;
mod opener;

use std::{
    future,
    net::{Ipv4Addr, SocketAddr},
    process::ExitCode,
    time::Duration,
};

use clap::Args;
use rollcall_proto::api::InvokeRequest;

use self::opener::Opener;
use super::{CliError, client, format};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall forward boxes ssh --device box-1 --listen 2222",
    "rollcall forward boxes ssh=2222 web=8080 --device box-1",
    "rollcall forward boxes ssh --device box-1 --stdio",
];

/// Arguments of `rollcall forward`.
#[derive(Debug, Args)]
pub struct Forward {
    /// Group of the device
    group: String,
    /// Actions whose handlers are tcp:HOST:PORT or pipe:COMMAND, each with its local port
    #[arg(required = true, value_name = "ACTION[=[IP:]PORT]", value_parser = action_and_port)]
    actions: Vec<(String, Option<SocketAddr>)>,
    /// Device to connect to [default: any device in the group, for each connection]
    #[arg(long, value_name = "ID", default_value = "", hide_default_value = true)]
    device: String,
    /// Local port, or IP address and port, for a single action; a port alone means 127.0.0.1
    /// [default: a free port]
    #[arg(long, value_name = "[IP:]PORT", value_parser = listen_address)]
    listen: Option<SocketAddr>,
    /// Use stdin and stdout instead of listening, as for ProxyCommand in OpenSSH
    #[arg(long, conflicts_with = "listen")]
    stdio: bool,
    /// Namespace to use [env: ROLLCALL_NAMESPACE]
    #[arg(short, long, default_value = "default")]
    namespace: String,
    /// Only use devices with this label (repeatable)
    #[arg(short = 'l', long = "label", value_name = "KEY=VALUE", value_parser = format::key_value)]
    labels: Vec<(String, String)>,
    /// Metadata to pass to the device's handler (repeatable)
    #[arg(long, value_name = "KEY=VALUE", value_parser = format::key_value)]
    metadata: Vec<(String, String)>,
    /// Timeout for opening each tunnel, including any wait for capacity on the device
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = format::duration)]
    timeout: Duration,
    /// How long to wait for the device to connect; counts towards the timeout [default: do not wait]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    connect_wait: Option<Duration>,
    #[command(flatten)]
    nodes: client::Nodes,
}

fn listen_address(text: &str) -> Result<SocketAddr, String> {
    let loopback = text
        .strip_prefix("localhost:")
        .unwrap_or(text)
        .parse()
        .map(|port| (Ipv4Addr::LOCALHOST, port).into());
    loopback
        .or_else(|_| text.parse())
        .map_err(|_| "expected a port such as 2222, or an address such as 127.0.0.1:2222".into())
}

fn action_and_port(text: &str) -> Result<(String, Option<SocketAddr>), String> {
    match text.rsplit_once('=') {
        Some((action, address)) => Ok((action.to_owned(), Some(listen_address(address)?))),
        None => Ok((text.to_owned(), None)),
    }
}

impl Forward {
    pub(super) async fn run(self) -> Result<ExitCode, CliError> {
        if (self.stdio || self.listen.is_some()) && !matches!(self.actions[..], [(_, None)]) {
            return Err(CliError::Usage(
                "--stdio and --listen take one action without a port; for several ports, omit them and write \
                 ssh=2222 web=8080"
                    .to_owned(),
            ));
        }
        let request = InvokeRequest {
            namespace: self.namespace,
            group: self.group,
            metadata: self.metadata.into_iter().collect(),
            device_id: self.device,
            labels: self.labels.into_iter().collect(),
            connect_wait: format::to_proto(self.connect_wait),
            ..InvokeRequest::default()
        };
        let opener = Opener::new(self.nodes.client()?, request, self.timeout);
        if self.stdio {
            return match opener.open(&self.actions[0].0, future::pending::<()>()).await {
                Ok((reader, writer)) => copy::forward_stdio(reader, writer).await,
                Err(error) => Err(self.nodes.explain(error).await),
            };
        }
        // Report mistakes now, rather than at the first connection.
        let channel = self.nodes.connect().await?;
        let mut ports = Vec::new();
        for (action, address) in self.actions {
            opener.check(&action, &channel).await?;
            ports.push((action, address.or(self.listen).unwrap_or((Ipv4Addr::LOCALHOST, 0).into())));
        }
        listen::listen(ports, opener).await.map(|()| ExitCode::SUCCESS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn port_alone_listens_on_loopback() {
        for (text, expected) in [
            ("2222", "127.0.0.1:2222"),
            ("localhost:2222", "127.0.0.1:2222"),
            ("[::1]:80", "[::1]:80"),
            ("0.0.0.0:80", "0.0.0.0:80"),
        ] {
            assert_eq!(listen_address(text).unwrap().to_string(), expected);
        }
        for bad in [":2222", "70000", "box-1:22", "2222:localhost:22"] {
            assert!(listen_address(bad).is_err(), "{bad}");
        }
    }
}
