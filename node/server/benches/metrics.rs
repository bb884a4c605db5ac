//! Measures the overhead of metrics by comparing the call throughput of a node that records them
//! with that of a node that does not. Both nodes run in one process and are sampled alternately.
//!
//! Run with `cargo bench -p rollcall-server --bench metrics`. The benchmark only reports figures
//! and has no pass threshold.

use std::{
    net::TcpListener,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use anyhow::Context;
use bytes::Bytes;
use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use rollcall_agent::{Agent, AgentHandle, Call, HandlerError, Reply};
use rollcall_node::{
    config::{Environment, Layers, SettingFlags, Settings, table},
    lifecycle, telemetry,
};
use rollcall_proto::{api::InvokeRequest, client::Client};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// Number of sample pairs. Alternating between the nodes spreads machine noise over both.
const ROUNDS: usize = 9;
/// Duration of one sample.
const SAMPLE: Duration = Duration::from_millis(1_500);
/// How long the load runs before each sample starts.
const WARM_UP: Duration = Duration::from_millis(300);
/// Number of concurrent callers.
const CALLERS: usize = 64;

/// The allocator that the `rollcall` binary uses.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> anyhow::Result<()> {
    tokio::runtime::Builder::new_multi_thread().enable_all().build()?.block_on(measure())
}

async fn measure() -> anyhow::Result<()> {
    // A node caches its metric handles at startup and on its first call. This node starts before
    // the global recorder is installed, so its handles remain no-ops.
    let without = Subject::start("without", PrometheusBuilder::new().build_recorder().handle()).await?;
    let recorded = telemetry::install_metrics()?;
    tokio::spawn(telemetry::keep_up_metrics(recorded.clone(), None));
    let with = Subject::start("with", recorded).await?;
    println!("calls a second by {CALLERS} callers, device on the same node");
    let mut ratios = Vec::with_capacity(ROUNDS);
    for _ in 0..ROUNDS {
        let (bare, metered) = (without.rate().await?, with.rate().await?);
        println!("{bare:>10.0} without metrics {metered:>10.0} with {:>8.3}", metered / bare);
        ratios.push(metered / bare);
    }
    ratios.sort_by(f64::total_cmp);
    println!("median: {:.3} of the calls", ratios[ROUNDS / 2]);
    Ok(())
}

/// A single-node cluster with one attached device and a client.
struct Subject {
    client: Client,
    _device: AgentHandle,
    _directory: TempDir,
}

impl Subject {
    async fn start(name: &str, metrics: PrometheusHandle) -> anyhow::Result<Self> {
        let directory = TempDir::new()?;
        let mut given = vec![
            (&table::NAME, name.to_owned()),
            (&table::DATA_DIR, directory.path().display().to_string()),
            (&table::BOOTSTRAP_EXPECT, "1".to_owned()),
            (&table::INSECURE, "true".to_owned()),
        ];
        // Hold all four ports at the same time so that they are distinct.
        let ports: Vec<_> = (0..4).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<_, _>>()?;
        let listeners = [&table::API_ADDR, &table::DEVICE_ADDR, &table::PEER_ADDR, &table::HTTP_ADDR];
        for (setting, port) in listeners.into_iter().zip(&ports) {
            given.push((setting, port.local_addr()?.to_string()));
        }
        let [api, device] = [ports[0].local_addr()?, ports[1].local_addr()?];
        drop(ports);
        let layers = Layers::gather(&SettingFlags { config: None, given }, &Environment::default())?;
        let settings = Settings::from_layers(&layers)?;
        tokio::spawn(lifecycle::serve(settings, metrics, CancellationToken::new()));
        let device = Agent::builder([format!("http://{device}")])
            .device("echo")
            .group("measured")
            .capacity(1_000)
            .action("echo", |call: Call| async move { Ok::<_, HandlerError>(Reply::from(call.payload)) })
            .start();
        device.attached().await?;
        let client = Client::builder([format!("http://{api}")]).build()?;
        client.invoke(echo()).await.context("the first call")?;
        Ok(Self { client, _device: device, _directory: directory })
    }

    /// Measures calls per second after a warm-up.
    async fn rate(&self) -> anyhow::Result<f64> {
        let (done, stop) = (Arc::new(AtomicU64::new(0)), Arc::new(AtomicBool::new(false)));
        let mut callers = JoinSet::new();
        for _ in 0..CALLERS {
            let (client, done, stop) = (self.client.clone(), Arc::clone(&done), Arc::clone(&stop));
            callers.spawn(async move {
                while !stop.load(Relaxed) {
                    client.invoke(echo()).await?;
                    done.fetch_add(1, Relaxed);
                }
                anyhow::Ok(())
            });
        }
        tokio::time::sleep(WARM_UP).await;
        let (from, begun) = (done.load(Relaxed), Instant::now());
        tokio::time::sleep(SAMPLE).await;
        let rate = (done.load(Relaxed) - from) as f64 / begun.elapsed().as_secs_f64();
        stop.store(true, Relaxed);
        while let Some(ended) = callers.join_next().await {
            ended??;
        }
        Ok(rate)
    }
}

fn echo() -> InvokeRequest {
    let payload = Bytes::from_static(&[b'x'; 100]);
    InvokeRequest { group: "measured".into(), action: "echo".into(), payload, ..Default::default() }
}
