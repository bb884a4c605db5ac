//! `bench`: measures Rollcall and comparable systems in the same run on the same machine.
//!
//! Each subcommand starts its own servers on loopback, runs devices and baselines in child
//! processes of this binary, and reports its figures next to their goals. The benchmarks are not
//! tests: missing a goal does not fail the run. A run fails only on incorrect behaviour or if
//! something could not be measured.

mod children;
mod commands;
mod events;
mod growth;
mod http;
mod instructions;
mod limits;
mod load;
mod nats_servers;
mod processor;
mod registry;
mod relay;
mod report;
mod router;
mod size_table;
mod sizes;
mod stats;
mod storm;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Benchmark Rollcall side by side with comparable systems.
#[derive(Debug, Parser)]
#[command(name = "bench")]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Measure unary, streamed, refused, large and long calls against a tonic echo, NATS and a
    /// Redis lock.
    Router(router::Options),
    /// Measure plain HTTP calls against a bare hyper server.
    Http(http::Options),
    /// Count instructions per call, which detects a 5% change even on a busy machine.
    Instructions(instructions::Options),
    /// Kill a node and measure the reconnect storm of its devices.
    Storm(storm::Options),
    /// Measure durable session changes against etcd and Redis, as well as snapshots.
    Registry(registry::Options),
    /// Measure event throughput from devices to subscribers against NATS.
    Events(events::Options),
    /// Measure storing commands for offline devices against etcd.
    Commands(commands::Options),
    /// Measure the nodes' memory and disk usage per device.
    Sizes(sizes::Options),
    /// Measure clusters of increasing size to find costs that grow faster than the workload.
    Growth(growth::Options),
    /// Child process: a plain tonic echo server.
    #[command(hide = true)]
    EchoServer,
    /// Child process of `field fleet`: a server that only relays.
    #[command(hide = true)]
    Relay(relay::Options),
    /// Child process: a plain HTTP echo server.
    #[command(hide = true)]
    HttpEchoServer,
    /// Child process: devices that reply to calls.
    #[command(hide = true)]
    Devices(router::devices::Options),
    /// Child process: callers that send calls on request.
    #[command(hide = true)]
    Caller(instructions::caller::Options),
    /// Child process: nodes, devices and callers on one thread.
    #[command(hide = true)]
    OneThread(instructions::one_thread::Options),
    /// Child process: devices that lose their node simultaneously.
    #[command(hide = true)]
    StormDevices(storm::devices::Options),
    /// Child process: a responder for NATS requests.
    #[command(hide = true)]
    NatsResponder(router::nats::Options),
    /// Child process: devices that emit events on request.
    #[command(hide = true)]
    EmittingDevices(events::emitting::Options),
    /// Child process: NATS publishers that emit events on request.
    #[command(hide = true)]
    Publishers(events::emitting::Options),
    /// Child process: idle connected devices.
    #[command(hide = true)]
    IdleDevices(router::idle::Options),
    /// Child process: a device that exchanges raw frames without an agent.
    #[command(hide = true)]
    PlainDevice(router::websockets::Options),
    /// Child process: idle devices connected over TLS.
    #[command(hide = true)]
    SizedDevices(sizes::devices::Options),
    /// Child process: devices that register, some of which stay connected.
    #[command(hide = true)]
    GrownDevices(growth::devices::Options),
    /// Child process: a registry with callers that open and close sessions.
    #[command(hide = true)]
    RegistryNode(registry::node::Options),
}

/// The same allocator as the node's.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    run(Cli::parse()).unwrap_or_else(|error| {
        eprintln!("bench: {error:#}");
        ExitCode::FAILURE
    })
}

fn run(cli: Cli) -> anyhow::Result<ExitCode> {
    let mut runtime = match cli.what {
        What::OneThread(_) => tokio::runtime::Builder::new_current_thread(),
        // Use the node's runtime configuration, so that all compared servers have the same threads.
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = runtime.enable_all().build()?;
    let code = runtime.block_on(async {
        match cli.what {
            What::Router(options) => router::run(options).await,
            What::Http(options) => http::run(options).await,
            What::Instructions(options) => instructions::run(options).await,
            What::Caller(options) => instructions::caller::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::OneThread(options) => {
                instructions::one_thread::serve(options).await.map(|()| ExitCode::SUCCESS)
            }
            What::Storm(options) => storm::run(options).await,
            What::StormDevices(options) => storm::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::Registry(options) => registry::run(options).await,
            What::Events(options) => events::run(options).await,
            What::Commands(options) => commands::run(options).await,
            What::EmittingDevices(options) => {
                events::emitting::devices(options).await.map(|()| ExitCode::SUCCESS)
            }
            What::Publishers(options) => {
                events::emitting::publishers(options).await.map(|()| ExitCode::SUCCESS)
            }
            What::Sizes(options) => sizes::run(options).await,
            What::SizedDevices(options) => sizes::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::Growth(options) => growth::run(options).await,
            What::GrownDevices(options) => growth::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::RegistryNode(options) => registry::node::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::EchoServer => router::raw_echo::serve().await.map(|()| ExitCode::SUCCESS),
            What::Relay(options) => relay::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::HttpEchoServer => http::raw_echo::serve().await.map(|()| ExitCode::SUCCESS),
            What::NatsResponder(options) => router::nats::respond(options).await.map(|()| ExitCode::SUCCESS),
            What::IdleDevices(options) => router::idle::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::PlainDevice(options) => {
                router::websockets::serve(options).await.map(|()| ExitCode::SUCCESS)
            }
            What::Devices(options) => router::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
        }
    });
    // A normal shutdown would block on a child's thread that is still reading stdin.
    runtime.shutdown_background();
    code
}
