//! `bench`: what Rollcall does in a second, beside what others do in the same run on the same machine.
//!
//! Nothing here is a test: it never fails for being slow. It fails when something is wrong or could not be measured.

mod attacks;
mod children;
mod commands;
mod events;
mod growth;
mod hermes;
mod http;
mod instructions;
mod limits;
mod load;
mod nats_servers;
mod processor;
mod registry;
mod report;
mod router;
mod shards;
mod size_table;
mod sizes;
mod stats;
mod storm;

use std::process::ExitCode;

use clap::{Parser, Subcommand};

/// Measures Rollcall and its peers, side by side.
#[derive(Debug, Parser)]
#[command(name = "bench")]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Calls: unary, streamed, refused, large, in flight; beside a raw tonic echo, NATS and a Redis lock.
    Router(router::Options),
    /// Calls by plain HTTP, beside a bare hyper server.
    Http(http::Options),
    /// What a call costs in instructions: a change of 5 % is seen, whatever else the machine does.
    Instructions(instructions::Options),
    /// The load under which the ancestor collapsed: outcomes, processor time, memory.
    Hermes(hermes::Options),
    /// Every device of a node that dies reconnects at once.
    Storm(storm::Options),
    /// Abuse of the ports, one kind after the other: what calls of others notice.
    Attacks(attacks::Options),
    /// Durable changes of sessions, beside etcd and Redis; look-ups; snapshots.
    Registry(registry::Options),
    /// What devices say to subscribers, beside NATS.
    Events(events::Options),
    /// Device commands that are stored for devices that are away, beside etcd.
    Commands(commands::Options),
    /// What devices take of the memory and the disks of their nodes.
    Sizes(sizes::Options),
    /// Clusters of one size after the other: what grows faster than the work?
    Growth(growth::Options),
    /// A model of clusters beyond one Raft group: what would fail first?
    Shards(shards::Options),
    /// Sessions that open and close for minutes: memory and disk.
    Churn(registry::churn::Options),
    /// A child: answers calls as a plain tonic server would.
    #[command(hide = true)]
    EchoServer,
    /// A child: gives the bodies of HTTP requests back.
    #[command(hide = true)]
    HttpEchoServer,
    /// A child: devices that answer calls.
    #[command(hide = true)]
    Devices(router::devices::Options),
    /// A child: services that call as often as they are told.
    #[command(hide = true)]
    Caller(instructions::caller::Options),
    /// A child: nodes, devices and such services, all on one thread.
    #[command(hide = true)]
    OneThread(instructions::one_thread::Options),
    /// A child: phones on one site.
    #[command(hide = true)]
    Phones(hermes::devices::Options),
    /// A child: devices that lose their node at the same moment.
    #[command(hide = true)]
    StormDevices(storm::devices::Options),
    /// A child process that attacks a node.
    #[command(hide = true)]
    Attacker(Box<attacks::attacker::Options>),
    /// A child: answers requests over NATS.
    #[command(hide = true)]
    NatsResponder(router::nats::Options),
    /// A child: devices that say something when they are told to.
    #[command(hide = true)]
    EmittingDevices(events::emitting::Options),
    /// A child: the same over NATS.
    #[command(hide = true)]
    Publishers(events::emitting::Options),
    /// A child: devices that are connected and do nothing.
    #[command(hide = true)]
    IdleDevices(router::idle::Options),
    /// A child: a device that sends and takes frames without an agent.
    #[command(hide = true)]
    PlainDevice(router::websockets::Options),
    /// A child: devices that are connected by TLS and do nothing.
    #[command(hide = true)]
    SizedDevices(sizes::devices::Options),
    /// A child: devices that come once, and some that stay.
    #[command(hide = true)]
    GrownDevices(growth::devices::Options),
    /// A child: a registry and those who open and close its sessions.
    #[command(hide = true)]
    RegistryNode(registry::node::Options),
    /// A child: the registry's tables alone.
    #[command(hide = true)]
    Tables {
        /// How many sessions.
        sessions: u64,
    },
}

/// As the node has it.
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
    if matches!(cli.what, What::Attacker(_)) {
        // An attacker has machines of its own. Before the threads are made: they inherit it.
        rustix::process::nice(19)?;
    }
    let mut runtime = match cli.what {
        What::OneThread(_) => tokio::runtime::Builder::new_current_thread(),
        // As the node does, so that everything that is compared has the same threads.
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
            What::Hermes(options) => hermes::run(options).await,
            What::Phones(options) => hermes::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::Storm(options) => storm::run(options).await,
            What::StormDevices(options) => storm::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::Attacks(options) => attacks::run(options).await,
            What::Attacker(options) => attacks::attacker::serve(*options).await.map(|()| ExitCode::SUCCESS),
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
            What::Shards(options) => {
                println!("{}", shards::table(&options));
                Ok(ExitCode::SUCCESS)
            }
            What::Churn(options) => registry::churn::run(options).await,
            What::RegistryNode(options) => registry::node::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::Tables { sessions } => registry::tables::measure(sessions).map(|()| ExitCode::SUCCESS),
            What::EchoServer => router::raw_echo::serve().await.map(|()| ExitCode::SUCCESS),
            What::HttpEchoServer => http::raw_echo::serve().await.map(|()| ExitCode::SUCCESS),
            What::NatsResponder(options) => router::nats::respond(options).await.map(|()| ExitCode::SUCCESS),
            What::IdleDevices(options) => router::idle::serve(options).await.map(|()| ExitCode::SUCCESS),
            What::PlainDevice(options) => {
                router::websockets::serve(options).await.map(|()| ExitCode::SUCCESS)
            }
            What::Devices(options) => router::devices::serve(options).await.map(|()| ExitCode::SUCCESS),
        }
    });
    // A child's thread that still reads standard input would be waited for.
    runtime.shutdown_background();
    code
}
