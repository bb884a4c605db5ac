//! Runs a cluster of three NATS servers on loopback.

use rollcall_cluster_tests::{Process, Scratch};

use crate::registry::peer_process;

const SERVERS: usize = 3;

/// A running NATS cluster.
pub(crate) struct NatsServers {
    /// Client URLs of the servers.
    pub(crate) urls: Vec<String>,
    processes: Vec<Process>,
    scratch: Scratch,
}

impl NatsServers {
    /// Starts the servers and waits until each is listening. The routes between them may not be
    /// ready yet.
    pub(crate) async fn start() -> anyhow::Result<Self> {
        let program = peer_process::find_or_install("nats-server", "nats-server").await?;
        let scratch = Scratch::new("bench-nats")?;
        let ports = peer_process::free_ports(2 * SERVERS)?;
        let (clients, routes) = ports.split_at(SERVERS);
        let known: Vec<String> = routes.iter().copied().map(url).collect();
        let mut processes = Vec::new();
        for (number, (client, route)) in clients.iter().zip(&known).enumerate() {
            let flags = [
                ("--addr", "127.0.0.1".to_owned()),
                ("--port", client.to_string()),
                ("--server_name", format!("s{number}")),
                ("--cluster_name", "bench".to_owned()),
                ("--cluster", route.clone()),
                ("--routes", known.join(",")),
            ];
            let arguments: Vec<String> =
                flags.into_iter().flat_map(|(flag, value)| [flag.to_owned(), value]).collect();
            processes.push(peer_process::start(&format!("s{number}"), &program, &arguments, scratch.path())?);
        }
        for port in clients {
            peer_process::listens(*port).await?;
        }
        Ok(Self { urls: clients.iter().copied().map(url).collect(), processes, scratch })
    }

    /// Stops the servers and removes their files.
    pub(crate) fn finish(self) -> anyhow::Result<()> {
        drop(self.processes);
        self.scratch.discard()
    }
}

fn url(port: u16) -> String {
    format!("nats://127.0.0.1:{port}")
}
