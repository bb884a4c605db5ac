//! `rollcall dev`: runs a local three-node cluster with demo devices.
//!
//! The nodes are child processes of this executable, and the devices are agents in this process.
//! The command waits for the cluster to form, attaches one device per node, sends a call through
//! each node, prints commands to try, and then reports changes until it is interrupted.
//! `rollcall serve` does not depend on this module.

mod access_rules;
mod children;
mod demo_calls;
mod demo_devices;
mod follow;
mod formation;
mod guide;
mod lan;
mod layout;
mod limits;
mod overview;
mod programs;
mod terminal;

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::ExitCode,
};

use anyhow::Context;
use clap::Args;
use rollcall_load::interrupt::Interrupt;
use tempfile::TempDir;

pub(crate) use self::programs::run_if_agent;
use self::{
    children::Children, demo_devices::DemoDevices, lan::Lan, layout::Layout, programs::Programs,
    terminal::Terminal,
};
use crate::cli::{Exit, print_stderr};

/// Examples shown in `--help`.
pub(crate) const EXAMPLES: &[&str] = &[
    "rollcall dev",
    "rollcall dev --lan",
    "rollcall dev --check",
    "rollcall dev --port 9400 --data-dir demo",
];

/// Arguments of `rollcall dev`.
#[derive(Debug, Clone, Default, Args)]
pub struct DevArgs {
    /// Run a self-test on free ports in a temporary directory, then exit with code 0 on success or
    /// 1 on failure
    #[arg(long)]
    pub check: bool,
    /// Let devices on the local network connect with a token, and print a QR code that turns a phone
    /// into a device. Traffic is not encrypted [default ADDRESS: this machine's private IPv4 address]
    #[arg(long, value_name = "ADDRESS", conflicts_with = "check")]
    pub lan: Option<Option<Ipv4Addr>>,
    /// Keep the nodes' data in this directory, so that the cluster survives a restart [default: a
    /// temporary directory]
    #[arg(long, value_name = "PATH")]
    pub data_dir: Option<PathBuf>,
    /// Base port: n1 uses PORT to PORT+4, n2 starts at PORT+10 and n3 at PORT+20 [default: 7400, or
    /// free ports if those are in use]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..=Layout::LAST_BASE))]
    pub port: Option<u16>,
}

/// Runs the cluster until Ctrl-C, SIGTERM or SIGHUP or, with `check`, until the self-test is done.
///
/// Returns exit code 0 after a clean stop. If the cluster or a demo call fails, prints the reason
/// and the tail of each node's log to stderr and returns exit code 1.
///
/// # Errors
/// Fails if there are no free ports, the data directory is not writable, or a node process cannot
/// be started.
pub async fn run(args: DevArgs) -> anyhow::Result<ExitCode> {
    let terminal = Terminal::of_stdout();
    let mut layout = match args.port {
        Some(port) => Layout::on_ports_from(port)?,
        None if args.check => Layout::on_free_ports()?,
        None => Layout::on_usual_ports(&args, &terminal)?,
    };
    layout.lan = args.lan.map(|given| lan::address::choose(given, &terminal)).transpose()?;
    let programs = Programs::provide()?;
    let home = DataDirectory::open(args.data_dir.as_deref())?;
    let lan = match layout.lan {
        Some(address) => Some(Lan::open(address, &layout, home.path(), &terminal).await?),
        None => {
            access_rules::create(home.path())?;
            None
        }
    };
    terminal
        .print_line(format!("starting three local nodes; data and logs are in {}", home.path().display()));
    // Install the signal handlers before starting any process, so that a signal leaves no orphans.
    let mut interrupt = Interrupt::catch()?;
    let mut children = Children::start(&layout, home.path())?;
    terminal.print_line(format!("started {}", children.pids()));

    let shown = tokio::select! {
        shown = show(&args, &layout, &mut children, &programs, lan.as_ref(), &terminal) => shown.map(Some),
        () = interrupt.caught() => Ok(None),
    };
    let ended = match shown {
        Ok(Some(devices)) => {
            if !args.check {
                tokio::select! {
                    () = follow::forever(&layout, &mut children, &devices, &terminal) => {}
                    () = interrupt.caught() => {}
                }
            }
            devices.shutdown().await;
            Ok(ExitCode::SUCCESS)
        }
        Ok(None) if args.check => Ok(Exit::Interrupted.into()),
        Ok(None) => Ok(ExitCode::SUCCESS),
        Err(error) => Err(error),
    };
    children.stop(&terminal).await;
    ended.or_else(|error| {
        print_stderr(&format!(
            "rollcall dev: {error:#}\n{}the data and full logs are in {}",
            children.log_tails(),
            home.keep().display()
        ));
        Ok(ExitCode::FAILURE)
    })
}

/// Waits for the cluster, attaches the devices, calls them, and shows the results.
async fn show(
    args: &DevArgs,
    layout: &Layout,
    children: &mut Children,
    programs: &Programs,
    lan: Option<&Lan>,
    terminal: &Terminal,
) -> anyhow::Result<DemoDevices> {
    formation::wait(layout, children, terminal).await?;
    if let Some(first) = layout.nodes.first() {
        terminal.print_line(format!("the console is at {}", first.console_url()));
    }
    if let Some(lan) = lan {
        lan.check_stored_rules(layout).await?;
    }
    let devices = DemoDevices::attach(layout, lan.map(|lan| lan.token.file.as_path()), terminal).await?;
    let overview = overview::fetch(layout).await?;
    terminal.show(&overview::nodes(&overview, layout, children, terminal));
    terminal.show(&overview::devices(&overview, terminal));
    let calls = demo_calls::call_through_every_node(layout, &overview).await?;
    terminal.show(&overview::calls(&calls, terminal));
    if args.check {
        terminal.show("\n");
        terminal.print_line("all checks passed".to_owned());
    } else {
        terminal.show(&guide::text(layout, children, programs, lan, terminal)?);
    }
    Ok(devices)
}

/// The directory for data and logs. A temporary one is deleted on drop.
enum DataDirectory {
    Given(PathBuf),
    Temporary(TempDir),
}

impl DataDirectory {
    fn open(given: Option<&Path>) -> anyhow::Result<Self> {
        let Some(path) = given else {
            let directory = tempfile::Builder::new().prefix("rollcall-dev-").tempdir();
            return Ok(Self::Temporary(directory.context("cannot create a temporary directory")?));
        };
        std::fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self::Given(path.canonicalize()?))
    }

    fn path(&self) -> &Path {
        match self {
            Self::Given(path) => path,
            Self::Temporary(directory) => directory.path(),
        }
    }

    fn keep(self) -> PathBuf {
        match self {
            Self::Given(path) => path,
            Self::Temporary(directory) => directory.keep(),
        }
    }
}
