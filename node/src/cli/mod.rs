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
mod advice;
mod arguments;
mod bench;
mod blocking;
mod broadcast;
mod calls;
mod can_i;
mod client;
mod cluster;
mod command_line;
mod commands;
mod commands_connection;
mod commands_format;
mod commands_watch;
mod completions;
mod config;
mod contexts;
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
mod forward;
mod groups;
mod health;
mod invoke;
mod limits;
mod local_node;
mod log;
mod login;
mod nodes;
mod output;
mod overload;
mod pages;
mod payload_args;
mod permissions;
mod pipes;
mod policy_check;
mod prestop;
mod progress;
mod rebalance;
mod recover;
mod reopen;
mod rollouts;
mod route;
mod serve;
mod setup;
mod shrink;
mod snapshot;
mod streams;
mod target;
mod terminal;
mod tls;
pub(crate) mod token;
mod top;
mod usage;
mod whoami;

use std::{ffi::OsString, process::ExitCode, sync::LazyLock};

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use rollcall_server::spelling;

use self::advice::Subject;
use crate::dev::{self, DevArgs};

pub use exit::{CliError, Exit};
pub use output::print_stderr;

/// The example shell commands of all CLI commands. Each works in a new `rollcall dev` cluster, apart
/// from the few that `tests/node/examples.rs` lists.
pub static EXAMPLES: LazyLock<Vec<&str>> = LazyLock::new(|| {
    [
        serve::EXAMPLES,
        dev::EXAMPLES,
        setup::EXAMPLES,
        invoke::EXAMPLES,
        broadcast::EXAMPLES,
        forward::EXAMPLES,
        streams::EXAMPLES,
        bench::EXAMPLES,
        calls::EXAMPLES,
        commands::EXAMPLES,
        rollouts::EXAMPLES,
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
        top::EXAMPLES,
        access::EXAMPLES,
        usage::EXAMPLES,
        login::EXAMPLES,
        whoami::EXAMPLES,
        can_i::EXAMPLES,
        contexts::EXAMPLES,
        tls::EXAMPLES,
        token::EXAMPLES,
        config::EXAMPLES,
        completions::EXAMPLES,
    ]
    .concat()
});

const GLOBAL_FLAGS: &str = "\
Global flags, before or after a command that uses them:
  --addr, --context                  the cluster
  --token-file, --cert, --key, --ca  the credentials and the trusted CAs
  -n, --namespace                    the namespace
  -o, --output, --json               the output format";

const EXIT_CODES: &str = "\
Exit codes:
  0    success
  1    refused by the cluster or the device (see stderr for the reason)
  2    invalid arguments or configuration
  3    no node could be reached, or the connection was lost
  4    the backup is damaged
  5    `bench` did not meet --expect, or a rollout failed
  70   the node stopped because of a fatal error
  130  interrupted";

/// Rollcall is a gateway for calling devices that hold long-lived connections.
#[derive(Debug, Parser)]
#[command(name = "rollcall", version, after_help = format!("{GLOBAL_FLAGS}\n\n{EXIT_CODES}"), max_term_width = 110)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a node.
    ///
    /// SIGTERM or Ctrl-C drains the node and exits with code 0. A second signal stops it
    /// immediately. SIGHUP reloads the settings: a new `log_level` takes effect immediately, and
    /// changes that require a restart are logged.
    Serve(serve::Serve),
    /// Run a local three-node cluster with demo devices.
    Dev(DevArgs),
    /// Set up a secured server, add devices to it, and grow it into a cluster.
    #[command(subcommand)]
    Setup(setup::Setup),
    /// Call a device and print its reply.
    Invoke(invoke::Invoke),
    /// Call every device in a group and print the replies as they arrive.
    Broadcast(broadcast::Broadcast),
    /// Connect local ports, or stdin and stdout, to TCP ports or processes of a device.
    ///
    /// The device's agent needs an action such as ssh=tcp:127.0.0.1:22. Each connection is one tunnel,
    /// and survives the loss of nodes if --addr lists several.
    Forward(forward::Forward),
    /// List and end the open streams and tunnels of a device.
    #[command(subcommand)]
    Streams(streams::Streams),
    /// Run a load test against a cluster.
    ///
    /// With --rate, calls are sent on a fixed schedule without waiting for earlier replies, and
    /// latency is measured from each call's scheduled time. The command first prints the target
    /// cluster and the planned load. Heavy load requires --yes, unless the cluster is local and
    /// needs no credentials, like that of `rollcall dev`. Ctrl-C stops the test and prints the report.
    Bench(Box<bench::Bench>),
    /// Inspect calls sampled by group policies.
    #[command(subcommand)]
    Calls(calls::Calls),
    /// Send and track device commands, which are stored until the device connects.
    #[command(subcommand)]
    Commands(commands::Commands),
    /// Show, resume and cancel the rollouts that `commands send --waves` starts.
    #[command(subcommand)]
    Rollouts(rollouts::Rollouts),
    /// List, register and manage devices.
    #[command(subcommand)]
    Devices(devices::Devices),
    /// Enrol devices with per-device keys, and revoke keys.
    #[command(subcommand)]
    Enrol(enrol::Enrol),
    /// Stream device events, including connects and disconnects.
    Events(events::Events),
    /// List groups and manage their policies.
    #[command(subcommand)]
    Groups(groups::Groups),
    /// Show a namespace's resource usage and limits.
    ///
    /// Resources that are counted per node are shown for the node given by `--addr`.
    Usage(usage::Usage),
    /// List, remove, promote and demote nodes.
    #[command(subcommand)]
    Nodes(nodes::Nodes),
    /// Show cluster status, transfer leadership, and shrink or recover the cluster.
    #[command(subcommand)]
    Cluster(cluster::ClusterCommand),
    /// Move devices and callers off a node, then stop it.
    ///
    /// The node reports itself as not ready, redirects its devices to other nodes, transfers
    /// leadership, waits for calls in flight, and exits with code 0.
    ///
    /// To preserve the quorum, a voter first waits until all other voters are ready and up to date.
    /// Ctrl-C cancels the drain during this wait. Once draining has started it cannot be cancelled:
    /// restart the node after it stops.
    Drain(drain::Drain),
    /// Spread devices evenly across the nodes.
    ///
    /// Devices stay connected to their current nodes when a node joins or restarts. This command
    /// asks each node that is more than 10% above its share to move the surplus at a limited rate.
    /// A device attaches to its new node before it leaves the old one, and calls in flight finish
    /// on the old node. The command returns when no node is above its share, or when the time
    /// allowed for the moves has passed. It is safe to interrupt and to run again.
    Rebalance(rebalance::Rebalance),
    /// Check the nodes, devices and calls for problems, and suggest fixes.
    ///
    /// Checks readiness, version, clock skew, fsync latency, free disk space, lease, apply lag,
    /// open files, DNS resolution, certificate expiry, and settings that must match on all nodes.
    /// Also reports unhealthy devices, failing calls and webhooks, open circuit breakers and refused
    /// credentials. Exits with code 1 if a problem with the nodes must be fixed.
    Doctor(doctor::Doctor),
    /// Probe the liveness or readiness of the local node.
    ///
    /// Queries the node's HTTP listener and prints the response. Exits with code 0 if the node is
    /// ready (or alive, with --live), 1 if it is not, and 3 if it does not respond.
    Health(health::Health),
    /// Wait until the local node can stop without losing the quorum.
    ///
    /// Run this before stopping the node, for example as a pod's preStop hook. It returns when all
    /// other voters are ready and up to date. The cluster then marks this node as draining, so
    /// nodes that are asked to stop concurrently take turns. The node keeps serving until it is
    /// stopped, and stops by itself after two minutes.
    ///
    /// Returns immediately if the node is a learner or is not running. If the node cannot be
    /// queried, the command keeps retrying.
    Prestop(prestop::Prestop),
    /// Show or change a node's log level.
    #[command(subcommand)]
    Log(log::Log),
    /// Save, inspect and restore backups of the registry.
    #[command(subcommand)]
    Snapshot(snapshot::Snapshot),
    /// Show what was called, by whom, and what failed.
    ///
    /// Lists the top groups, actions, callers, devices and failure reasons of the whole cluster, and
    /// the most recent failures. Each node keeps these statistics for one hour, until it restarts.
    Top(top::Top),
    /// Diagnose the route to a device.
    #[command(subcommand)]
    Route(route::Route),
    /// Show or replace the cluster-wide access rules.
    #[command(subcommand)]
    Access(access::AccessCommand),
    /// Sign in through the cluster's identity provider.
    ///
    /// Prints a link and a code to approve in a browser, which may be on another machine. The sign-in
    /// is saved for a context (see `rollcall context add`), and commands renew it automatically.
    Login(login::Login),
    /// Sign out: delete a context's tokens, and revoke the refresh token.
    Logout(login::Logout),
    /// Show your identity and permissions.
    ///
    /// The identity is that of the token or certificate passed to this command. Any valid
    /// credential may run it.
    Whoami(whoami::Whoami),
    /// Check whether the access rules allow you to do something.
    ///
    /// Prints `yes` and exits with code 0, or prints `no` and exits with code 1. Any valid
    /// credential may run it. A group's policy may still refuse an allowed call, which
    /// `rollcall route explain` shows.
    CanI(can_i::CanI),
    /// Save and select the connection settings of clusters.
    #[command(subcommand)]
    Context(contexts::ContextCommand),
    /// Generate TLS certificates for testing.
    #[command(subcommand)]
    Tls(tls::Tls),
    /// Create, rotate and revoke the tokens of services.
    #[command(subcommand)]
    Token(token::Token),
    /// Print or validate a node's settings.
    #[command(subcommand)]
    Config(config::Config),
    /// Print a shell completion script.
    ///
    /// bash: run `source <(rollcall completions bash)`, or save the script as
    /// `/etc/bash_completion.d/rollcall`.
    ///
    /// zsh: save it as `_rollcall` in a directory on `$fpath`.
    ///
    /// fish: save it as `~/.config/fish/completions/rollcall.fish`.
    Completions(completions::Completions),
}

/// Parses the process's arguments, runs the command and prints any error to stderr.
pub fn run_process() -> ExitCode {
    if let Some(code) = dev::run_if_agent() {
        return code;
    }
    let (cli, subject) = Cli::of_process().unwrap_or_else(|error| error.exit());
    let mut builder = match cli.command {
        // Each part of a tunnel passes through several tasks, and waking another thread for each
        // costs more than it gains.
        Command::Forward(_) => tokio::runtime::Builder::new_current_thread(),
        _ => tokio::runtime::Builder::new_multi_thread(),
    };
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            print_stderr(&format!("rollcall: cannot start the async runtime: {error}"));
            return ExitCode::FAILURE;
        }
    };
    // A future is compiled in the crate that polls it. Polling `cli.run()` here in the library
    // avoids compiling it a second time in the binary.
    let command = Box::pin(cli.run());
    let result = match subject.as_ref().and_then(Subject::sign_in) {
        Some(store) => runtime.block_on(login::renewal::during(store, command)),
        None => runtime.block_on(command),
    };
    match result {
        Ok(code) => code,
        Err(mut error) => {
            if let Some(subject) = subject {
                error = runtime.block_on(subject.explain(error));
            }
            print_stderr(&format!("rollcall: {error}"));
            error.exit().into()
        }
    }
}

impl Cli {
    /// Parses the process's arguments, taking the default namespace from the environment or the
    /// context. Also returns the cluster and the names that the command refers to.
    fn of_process() -> Result<(Self, Option<Subject>), clap::Error> {
        let arguments = || std::env::args_os().skip(1);
        let parsed = Self::parse_with(Self::command(), arguments())?;
        // The context is known only after parsing, so its namespace requires a second pass.
        match parsed.1.as_ref().and_then(Subject::default_namespace) {
            Some(namespace) => {
                Self::parse_with(with_default_namespace(Self::command(), &namespace), arguments())
            }
            None => Ok(parsed),
        }
    }

    /// Parses `arguments`, which exclude the binary's name.
    ///
    /// # Errors
    /// Fails if the arguments are invalid, or if they request the help or the version.
    pub fn of(arguments: impl IntoIterator<Item: Into<OsString>>) -> Result<Self, clap::Error> {
        Ok(Self::parse_with(Self::command(), arguments.into_iter().map(Into::into))?.0)
    }

    fn parse_with(
        command: clap::Command,
        arguments: impl Iterator<Item = OsString>,
    ) -> Result<(Self, Option<Subject>), clap::Error> {
        let mut command = examples::shown_by(command);
        let name = OsString::from(command.get_name());
        let line = std::iter::once(name).chain(command_line::expand(&command, arguments)?);
        let matches = command.try_get_matches_from_mut(line)?;
        arguments::check(&command, &matches)?;
        Ok((Self::from_arg_matches(&matches)?, Subject::of(&command, &matches)))
    }

    /// Runs the command and returns its exit code.
    ///
    /// # Errors
    /// Fails if the command fails. [`CliError::exit`] gives the exit code.
    pub async fn run(self) -> Result<ExitCode, CliError> {
        let done = match self.command {
            Command::Dev(args) => return dev::run(args).await.map_err(CliError::from),
            Command::Serve(command) => Box::pin(command.run()).await,
            Command::Setup(command) => Box::pin(command.run()).await,
            Command::Invoke(command) => command.run().await,
            Command::Broadcast(command) => return command.run().await,
            Command::Forward(command) => return Box::pin(command.run()).await,
            Command::Streams(command) => command.run().await,
            Command::Bench(command) => return Box::pin(command.run()).await,
            Command::Calls(command) => command.run().await,
            Command::Commands(command) => command.run().await,
            Command::Rollouts(command) => command.run().await,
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
            Command::Top(command) => command.run().await,
            Command::Route(command) => command.run().await,
            Command::Access(command) => command.run().await,
            Command::Usage(command) => command.run().await,
            Command::Login(command) => Box::pin(command.run()).await,
            Command::Logout(command) => Box::pin(command.run()).await,
            Command::Whoami(command) => command.run().await,
            Command::CanI(command) => return command.run().await,
            Command::Context(command) => command.run().await,
            Command::Tls(command) => command.run(),
            Command::Token(command) => command.run().await,
            Command::Config(command) => command.run().await,
            Command::Completions(command) => command.run(),
        };
        done.map(|()| ExitCode::SUCCESS)
    }
}

/// Makes `namespace` the default of every `--namespace` flag of `command` and its subcommands.
fn with_default_namespace(command: clap::Command, namespace: &str) -> clap::Command {
    command
        .mut_args(
            |arg| if arg.get_id() == "namespace" { arg.default_value(namespace.to_owned()) } else { arg },
        )
        .mut_subcommands(|subcommand| with_default_namespace(subcommand, namespace))
}
