//! Runs a complete node in the test process, as `rollcall serve` does, with a real registry in a
//! temporary directory.

use std::{
    net::Ipv4Addr,
    path::PathBuf,
    sync::atomic::{AtomicU8, Ordering},
    time::Duration,
};

use rollcall_registry::{
    LogBounds, RegistryConfig,
    model::{feature_level::FeatureLevel, node::Addresses},
    storage::DataDir,
};
use rollcall_server::{
    config::{
        Environment, Layers, SettingFlags, Settings,
        table::{self, Setting},
    },
    lifecycle::{self, ServeError},
    telemetry,
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinHandle,
    time::{Instant, sleep},
};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};

/// The timeout when waiting for a condition.
const TIMEOUT: Duration = Duration::from_secs(20);

/// A node's name, addresses and temporary directory.
pub struct Place {
    pub name: String,
    address: Ipv4Addr,
    directory: TempDir,
}

/// A running in-process node.
pub struct TestNode {
    place: Place,
    stop: CancellationToken,
    task: JoinHandle<Result<lifecycle::Ended, ServeError>>,
}

impl Place {
    /// Allocates a unique loopback address, so that the fixed ports do not conflict with other
    /// tests.
    pub fn new() -> Self {
        static PLACES: AtomicU8 = AtomicU8::new(1);
        let [.., high, low] = std::process::id().to_be_bytes();
        let place = PLACES.fetch_add(1, Ordering::Relaxed);
        let address = Ipv4Addr::new(127, high.max(1), low, place);
        let directory = tempfile::tempdir().expect("failed to create a temporary directory");
        Self { name: format!("n{place}"), address, directory }
    }

    pub fn data_dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    pub fn api_addr(&self) -> String {
        format!("{}:7400", self.address)
    }

    pub fn device_addr(&self) -> String {
        format!("{}:7401", self.address)
    }

    pub fn peer_addr(&self) -> String {
        format!("{}:7402", self.address)
    }

    pub fn http_addr(&self) -> String {
        format!("{}:7403", self.address)
    }

    /// Returns the configuration of a bare registry that bootstraps a single-node cluster.
    pub fn registry_config(&self) -> RegistryConfig {
        RegistryConfig {
            name: self.name.clone(),
            data_dir: self.data_dir(),
            join: Vec::new(),
            bootstrap_expect: 1,
            advertise: Addresses { peer: self.peer_addr(), ..Addresses::default() },
            version: "0".to_owned(),
            registration: Default::default(),
            voters: 3,
            never_votes: false,
            ephemeral: false,
            learner_ttl: Default::default(),
            max_feature_level: FeatureLevel::NEWEST,
            log_bounds: LogBounds::default(),
            connector: Default::default(),
        }
    }

    /// Waits until the data directory is unlocked. A registry's tasks hold the lock briefly after
    /// its shutdown.
    pub async fn unlocked(&self) {
        let deadline = Instant::now() + TIMEOUT;
        while DataDir::open(&self.data_dir(), &self.name).is_err() {
            assert!(Instant::now() < deadline, "timed out waiting for the data directory lock");
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Returns the settings for a node that bootstraps a single-node cluster, with `changed`
    /// applied.
    pub fn settings(&self, changed: &[(&'static Setting, &str)]) -> Settings {
        let mut given: Vec<(&'static Setting, String)> = vec![
            (&table::NAME, self.name.clone()),
            (&table::DATA_DIR, self.data_dir().display().to_string()),
            (&table::BOOTSTRAP_EXPECT, "1".to_owned()),
            (&table::API_ADDR, self.api_addr()),
            (&table::DEVICE_ADDR, self.device_addr()),
            (&table::PEER_ADDR, self.peer_addr()),
            (&table::HTTP_ADDR, self.http_addr()),
            (&table::INSECURE, "true".to_owned()),
        ];
        given.extend(changed.iter().map(|(setting, value)| (*setting, (*value).to_owned())));
        let flags = SettingFlags { config: None, given };
        let layers =
            Layers::gather(&flags, &Environment::default()).expect("configuration sources should load");
        Settings::from_layers(&layers).expect("settings should be valid")
    }
}

impl TestNode {
    /// Starts a node with the `changed` settings and waits until it is ready.
    pub async fn ready(changed: &[(&'static Setting, &str)]) -> Self {
        Self::ready_at(Place::new(), changed).await
    }

    /// Like `ready`, but uses the addresses and directory of `place`.
    pub async fn ready_at(place: Place, changed: &[(&'static Setting, &str)]) -> Self {
        let node = Self::start_at(place, changed);
        node.wait_for_page("/readyz", "200 OK", "ready").await;
        node
    }

    /// Like `ready_at`, but does not wait.
    pub fn start_at(place: Place, changed: &[(&'static Setting, &str)]) -> Self {
        let (stop, metrics) = (
            CancellationToken::new(),
            telemetry::install_metrics().expect("failed to install the metrics recorder"),
        );
        let task = tokio::spawn(lifecycle::serve(place.settings(changed), metrics, stop.clone()));
        Self { place, stop, task }
    }

    /// Starts another node that joins this node's cluster.
    pub async fn joined_by_another(&self) -> Self {
        let peer = self.place.peer_addr();
        Self::ready_at(Place::new(), &[(&table::JOIN, &peer), (&table::BOOTSTRAP_EXPECT, "0")]).await
    }

    pub fn name(&self) -> &str {
        &self.place.name
    }

    pub fn api_addr(&self) -> String {
        self.place.api_addr()
    }

    pub fn device_addr(&self) -> String {
        self.place.device_addr()
    }

    /// Connects to the API listener.
    pub async fn api(&self) -> Channel {
        connect(&self.place.api_addr()).await
    }

    /// Connects to the device listener.
    pub async fn devices(&self) -> Channel {
        connect(&self.place.device_addr()).await
    }

    /// Fetches `path` from the HTTP listener and returns the status line and body.
    pub async fn page(&self, path: &str) -> (String, String) {
        page_of(&self.place.http_addr(), path).await.expect("HTTP request failed")
    }

    /// Polls `path` until the response has `status` and its body starts with `beginning`.
    pub async fn wait_for_page(&self, path: &str, status: &str, beginning: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            // The connection is refused until the node is listening.
            let (line, body) = page_of(&self.place.http_addr(), path).await.unwrap_or_default();
            if line.ends_with(status) && body.starts_with(beginning) {
                return;
            }
            assert!(!self.task.is_finished(), "node stopped unexpectedly");
            assert!(
                Instant::now() < deadline,
                "timed out waiting for {path} to return {status} `{beginning}`; last response: {line} \
                 `{body}`"
            );
            sleep(Duration::from_millis(10)).await;
        }
    }

    /// Requests a graceful shutdown, as the first termination signal does.
    pub fn stop(&self) {
        self.stop.cancel();
    }

    /// Stops the node, and returns its place for another start.
    pub async fn stopped(self) -> Place {
        self.stop();
        self.task.await.expect("node task should not panic").expect("node should stop cleanly");
        self.place.unlocked().await;
        self.place
    }

    /// Waits for the node to stop.
    pub async fn ended(self) -> Result<lifecycle::Ended, ServeError> {
        let ended = tokio::time::timeout(TIMEOUT, self.task).await;
        ended.expect("timed out waiting for the node to stop").expect("node task should not panic")
    }
}

/// Fetches `path` from the HTTP listener at `address` and returns the status line and body.
pub async fn page_of(address: &str, path: &str) -> std::io::Result<(String, String)> {
    let mut stream = TcpStream::connect(address).await?;
    let request = format!("GET {path} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let (head, body) = response.split_once("\r\n\r\n").expect("response should have a complete head");
    Ok((head.lines().next().unwrap_or_default().to_owned(), body.to_owned()))
}

/// Opens a gRPC channel to `address`.
pub async fn connect(address: &str) -> Channel {
    Endpoint::from_shared(format!("http://{address}"))
        .expect("address should form a valid URL")
        .connect()
        .await
        .expect("failed to connect")
}
