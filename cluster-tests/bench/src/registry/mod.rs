//! `bench registry`: measures durable session changes against etcd and Redis on the same disk, and
//! the attach rate of real nodes.
//!
//! The `figures` module defines the goals.

mod attach;
pub(crate) mod batcher;
pub(crate) mod etcd;
mod figures;
pub(crate) mod node;
pub(crate) mod peer_process;
pub(crate) mod redis;
pub(crate) mod subject;

use std::process::ExitCode;

use clap::Args;

use crate::{limits, report::ReportOptions};

/// Options of `bench registry`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Number of interleaved measurement rounds per figure.
    #[arg(long, default_value_t = limits::ROUNDS)]
    rounds: usize,
    /// Measure only the parts whose names contain this string: changes or attaches.
    #[arg(long, default_value = "")]
    only: String,
}

pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let mut report = options.report.begin("Registry", figures::declared())?;
    report.note("the nodes and the baseline servers share one disk");
    let wanted = |part: &str| part.contains(&options.only);
    if wanted("changes") {
        figures::changes(&mut report, options.rounds).await?;
    }
    if wanted("attaches") {
        figures::attaches(&mut report, options.rounds).await?;
    }
    Ok(report.finish())
}
