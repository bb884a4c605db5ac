//! Three `rollcall serve` processes that form a cluster, with default settings.

use std::{fs, process::Stdio, time::Duration};

use rollcall_proto::client::Client;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use tokio::{
    process::Child,
    time::{Instant, sleep},
};

use super::node::{Place, page_of};
use crate::commands::{err, rollcall};

/// Covers an election and the expiry of a lease, on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(60);
pub const NODES: [usize; 3] = [0, 1, 2];

/// The processes are killed on drop. A failing test prints their logs.
pub struct Cluster {
    processes: [Child; 3],
    places: [Place; 3],
}

impl Cluster {
    /// Starts the nodes and waits until all are ready.
    pub async fn ready() -> Self {
        let places = NODES.map(|_| Place::new());
        let cluster = Self { processes: NODES.map(|node| serve(&places, node)), places };
        cluster.wait_until_ready().await;
        cluster
    }

    pub async fn wait_until_ready(&self) {
        for place in &self.places {
            eventually(&format!("{} is ready", place.name), async || {
                let (status, _) = page_of(&place.http_addr(), "/readyz").await.ok()?;
                status.ends_with("200 OK").then_some(())
            })
            .await;
        }
    }

    pub fn name(&self, node: usize) -> &str {
        &self.places[node].name
    }

    pub fn api_url(&self, node: usize) -> String {
        format!("http://{}", self.places[node].api_addr())
    }

    pub fn device_url(&self, node: usize) -> String {
        format!("http://{}", self.places[node].device_addr())
    }

    /// Returns a client that is configured with `nodes`.
    pub fn client(&self, nodes: &[usize]) -> Client {
        let urls = nodes.iter().map(|node| self.api_url(*node));
        Client::builder(urls).timeout(TIMEOUT).build().expect("the addresses should be valid")
    }

    /// Runs a CLI command against `node`, and returns its JSON output or its error message.
    pub async fn cli(&self, node: usize, command: &str) -> Result<Value, String> {
        let mut cli = rollcall();
        cli.args(command.split(' ')).args(["--output", "json", "--addr", &self.api_url(node)]);
        let output = cli.output().await.expect("failed to run rollcall");
        if !output.status.success() {
            return Err(err(&output));
        }
        Ok(serde_json::from_slice(&output.stdout).expect("the output should be JSON"))
    }

    pub async fn leader(&self) -> usize {
        eventually("there is a leader", async || {
            let status = self.cli(0, "cluster status").await.ok()?;
            NODES.into_iter().find(|node| status["leader"] == self.name(*node))
        })
        .await
    }

    pub async fn kill(&mut self, node: usize) {
        self.processes[node].kill().await.expect("failed to kill the node");
    }

    /// Sends SIGTERM, and waits for a clean exit.
    pub async fn stop(&mut self, node: usize) {
        let process = &mut self.processes[node];
        let pid = process.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        kill_process(pid.expect("the node should be running"), Signal::TERM)
            .expect("failed to stop the node");
        let exit = tokio::time::timeout(TIMEOUT, process.wait()).await.expect("the node did not stop");
        assert!(exit.expect("failed to wait for the node").success());
    }

    /// Starts a node again after `kill` or `stop`.
    pub fn start(&mut self, node: usize) {
        self.processes[node] = serve(&self.places, node);
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for place in self.places.iter().filter(|_| std::thread::panicking()) {
            let log = fs::read_to_string(place.data_dir().with_extension("log"));
            eprintln!("-- log of {}\n{}", place.name, log.unwrap_or_default());
        }
    }
}

fn serve(places: &[Place; 3], node: usize) -> Child {
    let place = &places[node];
    let log = fs::File::options().create(true).append(true).open(place.data_dir().with_extension("log"));
    rollcall()
        .args(["serve", "--insecure", "--bootstrap-expect", "3", "--name", &place.name])
        .args(["--join", &places.each_ref().map(Place::peer_addr).join(",")])
        .args(["--api-addr", &place.api_addr(), "--device-addr", &place.device_addr()])
        .args(["--peer-addr", &place.peer_addr(), "--http-addr", &place.http_addr()])
        .arg("--data-dir")
        .arg(place.data_dir())
        .stdout(Stdio::null())
        .stderr(log.expect("failed to open the node's log"))
        .kill_on_drop(true)
        .spawn()
        .expect("failed to start a node")
}

/// Polls `find` until it returns a value.
pub async fn eventually<T>(condition: &str, mut find: impl AsyncFnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        if let Some(found) = find().await {
            return found;
        }
        assert!(Instant::now() < deadline, "timed out waiting until {condition}");
        sleep(Duration::from_millis(50)).await;
    }
}
