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
    "rollcall bench demo echo hello --rate 50 --duration 2s --expect 'failed<1%'",
    "rollcall bench demo echo --payload-size exp:4KiB --in-flight 4 --duration 1s --transport stream",
    "rollcall bench trial echo --duration 2s --devices 20 --service-time p50=10ms,p99=200ms",
    r#"echo 'calls = [{ group = "demo", action = "echo" }]' > load.toml && rollcall bench --file load.toml --duration 1s --html report.html"#,
    "rollcall bench --replay calls.json --speed 2",
    "rollcall bench demo echo --rate 3000 --join 3 --yes",
    "for run in 1 2; do rollcall bench demo echo --duration 1s -o json > $run.json; done && rollcall bench compare 1.json 2.json",
    "rollcall bench demo echo --duration 1s -o json > caller-1.json && rollcall bench merge caller-*.json --html report.html",
];

/// Arguments of `rollcall bench`.
#[derive(Debug, Args)]
#[command(args_conflicts_with_subcommands = true, subcommand_negates_reqs = true)]
pub struct Bench {
    #[command(subcommand)]
    reports: Option<Reports>,
    /// Group to call
    #[arg(required_unless_present_any = ["file", "replay"])]
    group: Option<String>,
    /// Action to call
    #[arg(required_unless_present_any = ["file", "replay"])]
    action: Option<String>,
    #[command(flatten)]
    payload: PayloadArgs,
    /// Send random payloads with this size distribution, such as 4KiB, 1KiB..64KiB, exp:4KiB or
    /// p50=1KiB,p99=1MiB
    #[arg(long, value_name = "SIZES", conflicts_with_all = ["payload", "json"])]
    payload_size: Option<Sizes>,
    /// Calls per second; 0 runs only simulated devices [default: 100, or the recorded pace with
    /// --replay]
    #[arg(long, value_name = "CALLS", value_parser = rate)]
    rate: Option<f64>,
    /// Maximum calls in flight; without --rate, each completed call immediately starts the next
    #[arg(long, value_name = "CALLS", value_parser = RangedU64ValueParser::<usize>::new().range(1..=IN_FLIGHT as u64))]
    in_flight: Option<usize>,
    /// Duration of the test [default: 10s, or the length of the recording with --replay]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    duration: Option<Duration>,
    /// Duration of an unmeasured warm-up before the test [default: none]
    #[arg(long, value_name = "DURATION", value_parser = format::duration, conflicts_with = "replay")]
    warm_up: Option<Duration>,
    /// Timeout for each call [default: 30s]
    #[arg(long, value_name = "DURATION", value_parser = format::duration)]
    timeout: Option<Duration>,
    /// API used for the calls [default: unary]
    #[arg(long, value_enum)]
    transport: Option<Transport>,
    /// gRPC connections to each node in --addr; HTTP uses one connection per call in flight instead
    /// [default: 1]
    #[arg(long = "connections", value_name = "COUNT",
        value_parser = clap::value_parser!(u16).range(1..=i64::from(CONNECTIONS)))]
    node_connections: Option<u16>,
    /// TOML file describing a mix of `[[calls]]` and the `[[devices]]` to simulate
    #[arg(long, value_name = "PATH", conflicts_with_all = ["group", "labels", "metadata", "content_type", "json", "payload_size", "count"])]
    file: Option<PathBuf>,
    /// Replay calls recorded with `rollcall calls tail`
    #[arg(long, value_name = "PATH", conflicts_with_all = ["group", "namespace", "labels", "metadata", "content_type", "json", "payload_size", "count", "file"])]
    replay: Option<PathBuf>,
    /// Replay speed as a multiple of the recorded pace
    #[arg(long, value_name = "FACTOR", value_parser = speed, requires = "replay", conflicts_with_all = ["rate", "in_flight"])]
    speed: Option<f64>,
    /// Exit with code 5 unless the results meet these thresholds, such as p99<50ms, max<1s,
    /// mean<5ms, failed<0.1%, failed<1, fallbacks<1 or rate>4900
    #[arg(long, value_name = "FIGURE<VALUE,...", value_delimiter = ',')]
    expect: Vec<Expectation>,
    /// Also write the report to this file as an HTML page with charts
    #[arg(long, value_name = "PATH")]
    html: Option<PathBuf>,
    /// Run a distributed test with this many processes, each started with the same --join value;
    /// they start together, and each prints the combined report
    #[arg(long, value_name = "COUNT", value_parser = RangedU64ValueParser::<usize>::new().range(2..=MACHINES))]
    join: Option<usize>,
    /// Confirm heavy load on a cluster that is not a local development cluster
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    devices: DeviceGroup,
    /// Addresses that simulated devices connect to [default: the nodes' device addresses]
    #[arg(long, value_name = "URL,...", value_delimiter = ',', help_heading = HEADING)]
    device_addr: Vec<String>,
    /// Prefix of the simulated devices' ids [default: bench-HOSTNAME-]
    #[arg(long, value_name = "TEXT", help_heading = HEADING)]
    device_prefix: Option<String>,
    #[command(flatten)]
    nodes: client::Nodes,
    #[command(flatten)]
    output: Output,
}

#[derive(Debug, Subcommand)]
enum Reports {
    /// Compare two reports side by side.
    Compare(Compare),
    /// Merge the reports of machines that ran concurrently, or print a saved report.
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

fn within(text: &str, min: f64, max: f64) -> Result<f64, String> {
    let number = text.parse::<f64>().ok().filter(|number| (min..=max).contains(number));
    number.ok_or_else(|| format!("expected a number from {min} to {max}"))
}

/// Reads a text file of at most `FILE_BYTES`. The path may be `/dev/stdin`.
async fn read(path: &Path) -> Result<String, CliError> {
    let (named, path) = (path.display().to_string(), path.to_owned());
    let text = blocking(move || rollcall_transport::read_text_up_to(&path, FILE_BYTES));
    text.await?.map_err(|error| CliError::Usage(format!("cannot read {named}: {error}")))
}
