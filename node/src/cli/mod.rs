//! The `rollcall` command line: argument parsing, dispatch, output and exit codes.
//!
//! Each CLI command has a module with its clap arguments, its `EXAMPLES` and a `run` method. The
//! doc comments on clap items are the text of `--help`. Most commands connect to a node through
//! `client`, send gRPC requests and print the result through `output`, as text or as JSON.
//!
//! Results go to stdout; progress, warnings and errors go to stderr. A command fails by returning a
//! [`CliError`], which determines both the message and the [`Exit`] code.

mod access;
mod activity;
mod arguments;
mod bench;
mod broadcast;
mod calls;
mod client;
mod cluster;
mod commands;
mod commands_connection;
mod commands_format;
mod commands_watch;
mod commands_waves;
mod completions;
mod config;
mod credentials;
mod device_status;
mod devices;
mod devices_edit;
mod doctor;
mod drain;
mod enrol;
mod events;
mod examples;
mod exit;
mod format;
mod groups;
mod health;
mod invoke;
mod limits;
mod local_node;
mod log;
mod nodes;
mod output;
mod pages;
mod payload_args;
mod policy_check;
mod prestop;
mod progress;
mod rebalance;
mod recover;
mod reopen;
mod route;
mod serve;
mod shrink;
mod snapshot;
mod tls;
mod token;
mod usage;
mod whoami;

use std::{ffi::OsString, process::ExitCode, sync::LazyLock};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};

use crate::dev::{self, DevArgs};

pub use exit::{CliError, Exit};
pub use output::tell;

/// The example command lines of all commands. A test checks that each one parses.
pub static EXAMPLES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    [
        serve::EXAMPLES,
        dev::EXAMPLES,
        invoke::EXAMPLES,
        broadcast::EXAMPLES,
        bench::EXAMPLES,
        calls::EXAMPLES,
        commands::EXAMPLES,
        devices::EXAMPLES,
        devices_edit::EXAMPLES,
        enrol::EXAMPLES,
        events::EXAMPLES,
        groups::EXAMPLES,
        nodes::EXAMPLES,
        cluster::EXAMPLES,
        recover::EXAMPLES,
        shrink::EXAMPLES,
        drain::EXAMPLES,
        rebalance::EXAMPLES,
        doctor::EXAMPLES,
        health::EXAMPLES,
        prestop::EXAMPLES,
        log::EXAMPLES,
        snapshot::save::EXAMPLES,
        snapshot::inspect::EXAMPLES,
        snapshot::restore::EXAMPLES,
        route::EXAMPLES,
        access::EXAMPLES,
        usage::EXAMPLES,
        whoami::EXAMPLES,
        tls::EXAMPLES,
        token::EXAMPLES,
        config::EXAMPLES,
        completions::EXAMPLES,
    ]
    .concat()
});

const EXIT_CODES: &str = "\
Exit codes:
  0    done
  1    refused by the cluster or the device; the reason is on stderr
  2    the command line or the configuration is wrong
  3    no node could be reached, or the connection to one was lost
  4    the backup is damaged
  5    `bench` has not measured what --expect says
  70   the node had to stop because of a fault
  130  interrupted";

/// A gateway for calls to devices behind long connections.
#[derive(Debug, Parser)]
#[command(name = "rollcall", version, after_help = EXIT_CODES, max_term_width = 110)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node.
    ///
    /// SIGTERM and Ctrl-C drain the node and end it with exit code 0; a second signal ends it at once. SIGHUP reads the
    /// settings again: a new `log_level` applies at once, and the log names other changes, which need a restart.
    Serve(serve::Serve),
    /// Run three nodes and demo devices on this machine, to try things out.
    Dev(DevArgs),
    /// Call a device and print its reply.
    Invoke(invoke::Invoke),
    /// Call every device of a group, and print each reply as it arrives.
    Broadcast(broadcast::Broadcast),
    /// Load a cluster with calls, and measure them.
    ///
    /// At a rate, calls are made when they are due, whether earlier ones have been answered or not, and each is measured from that moment.
    /// The command says what it will do to which cluster. It wants --yes for much load, unless the cluster is one like that of
    /// `rollcall dev`: without access rules, and within this machine. Ctrl-C ends it with a report.
    Bench(Box<bench::Bench>),
    /// Show calls that the policies of groups have kept.
    #[command(subcommand)]
    Calls(calls::Calls),
    /// Send commands to devices that need not be connected, and show what has become of them.
    #[command(subcommand)]
    Commands(commands::Commands),
    /// List, register and disconnect devices.
    #[command(subcommand)]
    Devices(devices::Devices),
    /// Enrol devices with keys of their own, and revoke these keys.
    #[command(subcommand)]
    Enrol(enrol::Enrol),
    /// Print what devices say, and which of them come and go, until Ctrl-C.
    Events(events::Events),
    /// List groups, and set the policies for calls to them.
    #[command(subcommand)]
    Groups(groups::Groups),
    /// Show a namespace's use of shared resources, and its limits.
    ///
    /// Some resources are counted on each node. For those, this shows the node of `--addr`.
    Usage(usage::Usage),
    /// List the cluster's nodes; remove, promote or demote them.
    #[command(subcommand)]
    Nodes(nodes::Nodes),
    /// Show the cluster, hand leadership over, shrink or recover it.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Move devices and callers away from a node, and stop it.
    ///
    /// The node is no longer ready, sends its devices to other nodes, hands leadership over, lets calls in flight end for
    /// at most its `drain_grace`, and its process exits with 0.
    ///
    /// A voter first waits until every other voter is ready and up to date, so that the cluster keeps its quorum. While
    /// it waits, Ctrl-C undoes the drain. Once the drain has begun it cannot be undone: start the node again when it has
    /// stopped.
    Drain(drain::Drain),
    /// Move devices from nodes with many devices to nodes with few.
    ///
    /// After a node has joined or come back, the others still hold its devices. This command asks each node that is more
    /// than a tenth above its share to move the surplus, at a limited rate. Devices attach to the new node before they
    /// leave the old one, and calls in flight end where they are. The command ends when no node is above its share, or
    /// when the nodes have had enough time. It is safe to interrupt and to repeat.
    Rebalance(rebalance::Rebalance),
    /// Examine every node, and say how to fix the problems.
    ///
    /// Checks on every node: readiness, version, clock, the time that the disk needs for a flush, free disk space, lease,
    /// lag, open files, names that cannot be resolved, certificates that expire, and settings that should be the same
    /// everywhere. Exits with 1 if something has to be fixed.
    Doctor(doctor::Doctor),
    /// Check whether the node on this machine is alive or ready, for probes.
    ///
    /// Asks the node's HTTP listener and prints the answer. Exits with 0 if the node is ready (or alive), 1 if it is not,
    /// 3 if it does not answer.
    Health(health::Health),
    /// Wait until the node on this machine may be stopped without the loss of a quorum.
    ///
    /// For a supervisor that is about to stop the node, such as the preStop hook of a pod. Returns once every other voter
    /// is ready and up to date. The cluster then knows that this node drains; if several nodes are to stop at once, one
    /// goes after the other. The node serves until it is stopped, and stops by itself after two minutes.
    ///
    /// Returns at once for a learner, and if no node runs here. If the node cannot be asked, the command tries again until
    /// it can.
    Prestop(prestop::Prestop),
    /// Show or change what a node logs.
    #[command(subcommand)]
    Log(log::Log),
    /// Back up the registry, inspect a backup, and restore a cluster from one.
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Explain why a device can or cannot be reached.
    #[command(subcommand)]
    Route(route::Route),
    /// Show the stored access rules, or store new ones for all nodes.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Show who you are to the cluster, and what you may do.
    ///
    /// By the token or certificate of this command line. Any that is accepted suffices.
    Whoami(whoami::Whoami),
    /// Make certificates for trials.
    #[command(subcommand)]
    Tls(tls::Tls),
    /// Make tokens for small set-ups.
    #[command(subcommand)]
    Token(token::Token),
    /// Print or check the node's settings.
    #[command(subcommand)]
    Config(config::Config),
    /// Print a completion script for a shell.
    ///
    /// bash: `source <(rollcall completions bash)`, or write it to
    /// /etc/bash_completion.d/rollcall; zsh: write it to a file `_rollcall` in a folder of $fpath; fish: to
    /// ~/.config/fish/completions/rollcall.fish.
    Completions(completions::Completions),
}

/// Parses the process's arguments, runs the command and prints any error to stderr.
pub fn run_process() -> ExitCode {
    let cli = Cli::of_process();
    let runtime = match tokio::runtime::Builder::new_multi_thread().enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            tell(&format!("rollcall: cannot start: {error}"));
            return ExitCode::FAILURE;
        }
    };
    // A future is compiled in the crate that polls it. Polling it here avoids compiling it a second
    // time in the binary.
    match runtime.block_on(cli.run()) {
        Ok(code) => code,
        Err(error) => {
            tell(&format!("rollcall: {error}"));
            error.exit().into()
        }
    }
}

impl Cli {
    /// Parses the process's arguments. Exits the process on a usage error or after printing help.
    pub fn of_process() -> Self {
        Self::of(std::env::args_os().skip(1)).unwrap_or_else(|error| error.exit())
    }

    /// Parses `arguments`, which exclude the binary's name.
    ///
    /// # Errors
    /// Fails if the arguments are invalid, or if they request the help or the version.
    pub fn of(arguments: impl IntoIterator<Item: Into<OsString>>) -> Result<Self, clap::Error> {
        let mut command = examples::shown_by(Self::command());
        let name = OsString::from(command.get_name());
        let line = std::iter::once(name).chain(arguments.into_iter().map(Into::into));
        let matches = command.try_get_matches_from_mut(line)?;
        arguments::check(&command, &matches)?;
        Self::from_arg_matches(&matches)
    }

    /// Runs the command and returns its exit code.
    ///
    /// # Errors
    /// Fails if the command fails. [`CliError::exit`] gives the exit code.
    pub async fn run(self) -> Result<ExitCode, CliError> {
        let done = match self.command {
            Command::Dev(args) => return dev::run(args).await.map_err(CliError::from),
            Command::Serve(command) => Box::pin(command.run()).await,
            Command::Invoke(command) => command.run().await,
            Command::Broadcast(command) => return command.run().await,
            Command::Bench(command) => return Box::pin(command.run()).await,
            Command::Calls(command) => command.run().await,
            Command::Commands(command) => command.run().await,
            Command::Devices(command) => command.run().await,
            Command::Enrol(command) => command.run().await,
            Command::Events(command) => command.run().await,
            Command::Groups(command) => command.run().await,
            Command::Nodes(command) => command.run().await,
            Command::Cluster(command) => command.run().await,
            Command::Drain(command) => command.run().await,
            Command::Rebalance(command) => command.run().await,
            Command::Doctor(command) => command.run().await,
            Command::Health(command) => command.run().await,
            Command::Prestop(command) => command.run().await,
            Command::Log(command) => command.run().await,
            Command::Snapshot(command) => command.run().await,
            Command::Route(command) => command.run().await,
            Command::Access(command) => command.run().await,
            Command::Usage(command) => command.run().await,
            Command::Whoami(command) => command.run().await,
            Command::Tls(command) => command.run(),
            Command::Token(command) => command.run(),
            Command::Config(command) => command.run().await,
            Command::Completions(command) => command.run(),
        };
        done.map(|()| ExitCode::SUCCESS)
    }
}
