//! `rollcall bench`: runs load tests with `rollcall-load`, and compares and merges their reports.

mod measure;
mod plan;
mod reports;
mod show;
mod unused_flags;

use std::{
    path::{Path, PathBuf},
    process::ExitCode,
    time::Duration,
};

use clap::{Args, Subcommand, builder::RangedU64ValueParser};
use rollcall_load::{
    caller::Transport,
    device_group::{DeviceGroup, HEADING},
    distribution::Sizes,
    expectation::Expectation,
    limits::{CONNECTIONS, FILE_BYTES, IN_FLIGHT, MACHINES, RATE},
};

use self::reports::{Compare, Merge};
use super::{CliError, client, format, output::Output, payload_args::PayloadArgs, progress::blocking};

/// Examples shown in `--help`.
pub(super) const EXAMPLES: &[&str] = &[
    "rollcall bench sign echo hello --rate 500 --duration 60s --expect 'p99<50ms,failed<0.1%'",
    "rollcall bench sign echo --payload-size exp:4KiB --in-flight 64 --transport stream --output json",
    "rollcall bench trial echo --rate 2000 --devices 10000 --service-time p50=10ms,p99=200ms --yes",
    "rollcall bench --file load.toml --rate 800 --html report.html",
    "rollcall bench --replay calls.json --speed 2",
    "rollcall bench compare monday.json today.json",
    "rollcall bench sign echo --rate 3000 --join 3 --yes",
    "rollcall bench merge caller-1.json caller-2.json --html report.html",
];

/// Arguments of `rollcall bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Bench {
    #[command(subcommand)]
    reports: Option<Reports>,
    /// The group to call
    #[arg(required_unless_present_any = ["file", "replay"])]
    group: Option<String>,
    /// The action to call
    #[arg(required_unless_present_any = ["file", "replay"])]
    action: Option<String>,
    #[command(flatten)]
    payload: PayloadArgs,
    /// Sizes of random payloads, such as 4KiB, 1KiB..64KiB, exp:4KiB or p50=1KiB,p99=1MiB
    #[arg(long, value_name = "SIZES", conflicts_with = "payload")]
    payload_size: Option<Sizes>,
    /// Calls a second; 0: none, only simulated devices [default: 100, or the pace of --replay]
    #[arg(long, value_name = "CALLS", value_parser = rate)]
    rate: Option<f64>,
    /// The most calls in flight. Without --rate, each is followed by the next one at once
    #[arg(long, value_name = "CALLS", value_parser = RangedU64ValueParser::<usize>::new().range(1..=IN_FLIGHT as u64))]
    in_flight: Option<usize>,
    /// How long to call [default: 10s, or until --replay ends]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    duration: Option<Duration>,
    /// How long to call before that without measuring [default: not at all]
    #[arg(long, value_name = "DURATION", value_parser = format::duration, conflicts_with = "replay")]
    warm_up: Option<Duration>,
    /// How long each call may take [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    timeout: Option<Duration>,
    /// How calls are made [default: unary]
    #[arg(long, value_enum)]
    transport: Option<Transport>,
    /// Connections to each node of --addr; not for HTTP, where each call in flight has one [default: 1]
    #[arg(long = "connections", value_name = "COUNT",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(CONNECTIONS)))]
    node_connections: Option<u16>,
    /// TOML file with `[[calls]]` to several groups, and `[[devices]]` to simulate
    #[arg(long, value_name = "PATH", conflicts_with_all = ["group", "labels", "metadata", "content_type", "payload_size", "count"])]
    file: Option<PathBuf>,
    /// Make the calls of this file again, which `rollcall calls tail` has printed
    #[arg(long, value_name = "PATH", conflicts_with_all = ["group", "namespace", "labels", "metadata", "content_type", "payload_size", "count", "file"])]
    replay: Option<PathBuf>,
    /// How many times as fast as they were recorded
    #[arg(long, value_name = "FACTOR", value_parser = speed, requires = "replay", conflicts_with_all = ["rate", "in_flight"])]
    speed: Option<f64>,
    /// What should be measured, such as p99<50ms, max<1s, mean<5ms, failed<0.1%, failed<1, fallbacks<1, rate>4900; if it is not, the exit code is 5
    #[arg(long, value_name = "FIGURE<VALUE,...", value_delimiter = ',')]
    expect: Vec<Expectation>,
    /// Write the report to this file, too, as a page with curves
    #[arg(long, value_name = "PATH")]
    html: Option<PathBuf>,
    /// Measure together with other machines: so many processes run this command with the same number. They begin at once, and each
    /// shows the report of all
    #[arg(long, value_name = "COUNT", value_parser = RangedU64ValueParser::<usize>::new().range(2..=MACHINES))]
    join: Option<usize>,
    /// Do it, though it is much and the cluster is not for trials
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    devices: DeviceGroup,
    /// Where simulated devices connect [default: the nodes' device addresses]
    #[arg(long, value_name = "URL,...", value_delimiter = ',', help_heading = HEADING)]
    device_addr: Vec<String>,
    /// The beginning of their ids [default: bench- and the name of this machine]
    #[arg(long, value_name = "TEXT", help_heading = HEADING)]
    device_prefix: Option<String>,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Reports {
    /// Show two reports side by side.
    Compare(Compare),
    /// Make one report of those of several machines that called at the same time, or show one again.
    Merge(Merge),
}

impl Bench {
    pub(super) async fn run(mut self) -> Result<ExitCode, CliError> {
        match self.reports.take() {
            Some(Reports::Compare(command)) => command.run().await,
            Some(Reports::Merge(command)) => command.run().await,
            None => self.measure().await,
        }
    }
}

fn rate(text: &str) -> Result<f64, String> {
    within(text, 0.0, RATE)
}

fn speed(text: &str) -> Result<f64, String> {
    within(text, 0.001, 1_000.0)
}

fn within(text: &str, least: f64, most: f64) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (least..=most).contains(number));
    number.ok_or_else(|| format!("it is a number from {least} to {most}"))
}

/// Reads a text file of at most `FILE_BYTES`. The path may be `/dev/stdin`.
async fn read(path: &Path) -> Result<String, CliError> {
    let (named, path) = (path.display().to_string(), path.to_owned());
    let text = blocking(move || rollcall_transport::read_text_up_to(&path, FILE_BYTES));
    text.await?.map_err(|error| CliError::Usage(format!("cannot read {named}: {error}")))
}
