//! Runs a cluster of three NATS servers on loopback.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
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
        let program = latest_server().await?;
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

/// Builds the latest NATS server, unless an earlier benchmark has. Distributions package old versions.
async fn latest_server() -> anyhow::Result<PathBuf> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/field");
    let program = directory.join("nats-server");
    if !program.is_file() {
        let mut install = tokio::process::Command::new("go");
        install.args(["install", "github.com/nats-io/nats-server/v2@latest"]).env("GOBIN", directory);
        let status = install.status().await.context("Go is required to build nats-server")?;
        ensure!(status.success(), "failed to build nats-server");
    }
    Ok(program)
}

fn url(port: u16) -> String {
    format!("nats://127.0.0.1:{port}")
}
