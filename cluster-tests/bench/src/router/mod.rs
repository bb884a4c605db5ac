//! `bench router`: measures call throughput, latency and memory on a three-node cluster.
//!
//! The baselines are a raw tonic echo server, NATS request/reply and a dispatcher with a Redis
//! lock. They run on the same cores, interleaved with Rollcall, and most goals are ratios to them.
//! The `figures` module defines the goals.

mod connects;
pub(crate) mod devices;
mod figures;
pub(crate) mod idle;
mod in_flight;
mod large;
mod latency;
pub(crate) mod memory;
mod mixed_sizes;
pub(crate) mod nats;
mod overhead;
pub(crate) mod policy;
mod rates;
pub(crate) mod raw_echo;
mod redis_lock;
mod setup;
mod stalled;
mod stream;
mod streams;
mod tls;
pub(crate) mod unary;
pub(crate) mod websockets;

use std::process::ExitCode;

use clap::Args;

use crate::{limits, report::ReportOptions};
use setup::Setup;

/// Options of `bench router`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of interleaved measurement rounds per figure.
    #[arg(long, default_value_t = limits::ROUNDS)]
    rounds: usize,
    /// Measure only the figures whose names contain this string.
    #[arg(long, default_value = "")]
    only: String,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let mut report = options.report.begin("Calls", figures::declared())?;
    report.note(format!(
        "payloads of {} bytes; all processes use the same allocator and number of threads",
        limits::PAYLOAD_BYTES
    ));
    let setup = Setup::start(&mut report, &options.only).await?;
    for figure in figures::all() {
        if figure.names.iter().any(|name| setup.wants(name)) {
            for _ in 0..if figure.once { 1 } else { options.rounds } {
                (figure.measure)(&setup, &mut report).await?;
            }
        }
    }
    let code = report.finish();
    setup.finish().await?;
    Ok(code)
}
