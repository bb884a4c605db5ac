//! Child process that runs three complete nodes, their devices and a caller on one thread with a
//! paused clock.
//!
//! The components communicate over sockets as usual. Loopback writes are immediately readable and
//! no timer fires, so calls are batched identically in every run, regardless of the machine's speed
//! or load. Heartbeats and Raft add nothing to the counts.

use std::sync::mpsc;

use anyhow::{Context, ensure};
use clap::{Args, FromArgMatches};
use rollcall_agent::Access;
use rollcall_cluster_tests::{Api, wait_until};
use rollcall_registry::limits::LEASE_TTL;
use rollcall_server::{
    config::{Environment, Layers, SettingFlags, Settings},
    lifecycle, telemetry,
};
use tokio::task::{JoinSet, spawn_blocking};
use tokio_util::sync::CancellationToken;

use super::{caller::Caller, scenario::Route};
use crate::{
    limits::COUNTED_START,
    router::{devices, policy, unary::echo},
};

/// The nodes to run.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Command line of each node, as a JSON array. The first node receives the calls.
    #[arg(required = true)]
    nodes: Vec<String>,
}

/// Starts the nodes and devices, then executes the commands of a [`Caller`].
pub(crate) async fn serve(options: Options) -> anyhow::Result<()> {
    let all = options.nodes.iter().map(|line| settings(line)).collect::<anyhow::Result<Vec<_>>>()?;
    let server = format!("http://{}", all[0].listen.api);
    let device_urls: Vec<_> = all.iter().map(|node| format!("http://{}", node.listen.device)).collect();
    let mut nodes = JoinSet::new();
    for settings in all {
        nodes.spawn(lifecycle::serve(settings, telemetry::install_metrics()?, CancellationToken::new()));
    }
    let calls = async {
        let _devices = devices::attach(&device_urls, &Access::default()).await?;
        prepare(&Api::at("n1", &server, &Access::default())?).await?;
        // Connect before pausing the clock, because connecting needs timers.
        let caller = Caller::connect(server).await?;
        let _until_the_end = stop_the_clock().await?;
        caller.serve().await
    };
    tokio::select! {
        called = calls => called,
        ended = nodes.join_next() => anyhow::bail!("a node exited unexpectedly: {ended:?}"),
    }
}

fn settings(line: &str) -> anyhow::Result<Settings> {
    let words: Vec<String> =
        serde_json::from_str(line).context("the node's command line must be a JSON array")?;
    let given = SettingFlags::augment_args(clap::Command::new("serve")).try_get_matches_from(words)?;
    let layers = Layers::gather(&SettingFlags::from_arg_matches(&given)?, &Environment::default())?;
    Ok(Settings::from_layers(&layers)?)
}

/// Sets the policy of one group, and waits until calls succeed on every route.
async fn prepare(api: &Api) -> anyhow::Result<()> {
    wait_until("calls succeed on every route", COUNTED_START, async || {
        policy::set(api, &Route::Ruled.group(), policy::five_rules()).await?;
        for route in Route::ALL {
            let answer = api.call(echo(&route.group())).await?;
            ensure!(answer.attempts == 1, "the call took {} attempts, expected 1", answer.attempts);
        }
        Ok(())
    })
    .await
}

/// Pauses the clock. No timer fires until the returned sender is dropped.
async fn stop_the_clock() -> anyhow::Result<mpsc::Sender<()>> {
    // Tokio auto-advances a paused clock when all tasks are idle, unless a blocking task is
    // running.
    let (hold, held) = mpsc::channel();
    spawn_blocking(move || held.recv());
    tokio::time::pause();
    // Leases use a clock that is not paused. Wait for them to expire now, so that the expiry does
    // not fall into a measurement. The nodes are configured to serve without a lease.
    spawn_blocking(|| std::thread::sleep(LEASE_TTL)).await?;
    Ok(hold)
}
