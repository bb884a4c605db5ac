//! `bench growth`: finds costs that grow faster than the workload.
//!
//! The benchmark varies the number of devices, groups and nodes, one at a time, and starts a new
//! cluster for each size. The report has one table per dimension and highlights excessive growth.

pub(crate) mod devices;
mod measure;

use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;

use crate::{
    limits::{FOUNDERS, GROWTH_GROUPS},
    report::{Report, ReportOptions},
    size_table::SizeTable,
};

/// Options of `bench growth`.
#[derive(Debug, Args)]
pub(crate) struct Options {
    #[command(flatten)]
    report: ReportOptions,
    /// Measure only the tables whose names contain this string: devices, groups or nodes.
    #[arg(long, default_value = "")]
    only: String,
    /// Numbers of registered devices. Adding 10000000 takes 15 more minutes and 16 GiB of memory.
    #[arg(long, value_delimiter = ',', default_value = "1000,10000,100000,1000000")]
    records: Vec<u64>,
    /// Numbers of groups that the devices belong to.
    #[arg(long, value_delimiter = ',', default_value = "1,100,10000")]
    groups: Vec<u64>,
    /// Numbers of nodes.
    #[arg(long, value_delimiter = ',', default_value = "3,5,7", value_parser = clap::value_parser!(u16).range(3..=8))]
    nodes: Vec<u16>,
    /// Number of registered devices while the groups or nodes vary.
    #[arg(long, default_value_t = 100_000)]
    at: u64,
    /// Percentage of devices that are connected, limited by available memory.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(..=100))]
    connected: u64,
}

/// The dimensions of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Size {
    devices: u64,
    groups: u64,
    nodes: u16,
}

/// Measures all sizes. If one size fails, the others are still reported.
pub(crate) async fn run(options: Options) -> anyhow::Result<ExitCode> {
    let counts = options.records.iter().chain(&options.groups).chain([&options.at]);
    ensure!(counts.min() > Some(&0), "--records, --groups and --at must be at least 1");
    let mut report = options.report.begin("Growth", Vec::new())?;
    report.note(
        "each size uses a new cluster; devices run in a separate process, with many devices per connection",
    );
    report.note(format!(
        "defaults for the dimensions that a table does not vary: {} devices in {GROWTH_GROUPS} groups, {FOUNDERS} nodes",
        options.at
    ));
    report.note(
        "in brackets: a figure's growth since the previous row, divided by its expected growth; bold if 1.5 or more",
    );
    report.note(
        "curves are logarithmic: the highest step means growth in proportion to the workload, or tenfold if that is larger",
    );
    let usual = Size { devices: options.at, groups: GROWTH_GROUPS, nodes: u16::try_from(FOUNDERS)? };
    let by_devices = options.records.iter().map(|devices| (*devices, Size { devices: *devices, ..usual }));
    let by_groups = options.groups.iter().map(|groups| (*groups, Size { groups: *groups, ..usual }));
    let by_nodes = options.nodes.iter().map(|nodes| (u64::from(*nodes), Size { nodes: *nodes, ..usual }));
    let tables: [(&str, Vec<(u64, Size)>); 3] =
        [("devices", by_devices.collect()), ("groups", by_groups.collect()), ("nodes", by_nodes.collect())];
    let mut measured = Measured { connected_percent: options.connected, sizes: Vec::new() };
    for (counted, sizes) in tables.into_iter().filter(|(counted, _)| counted.contains(&options.only)) {
        report.table(SizeTable::new(counted, measure::COLUMNS));
        for (count, size) in sizes {
            measured.row(&mut report, count, size).await;
        }
    }
    Ok(report.finish())
}

/// Cached measurements, because some sizes appear in several tables.
struct Measured {
    connected_percent: u64,
    sizes: Vec<(Size, Vec<f64>)>,
}

impl Measured {
    /// Adds the row for `size`, measuring it unless the result is cached.
    async fn row(&mut self, report: &mut Report, count: u64, size: Size) {
        if !self.sizes.iter().any(|(known, _)| *known == size) {
            match Box::pin(measure::measure(size, self.connected_percent)).await {
                Ok(values) => self.sizes.push((size, values)),
                Err(error) => {
                    let Size { devices, groups, nodes } = size;
                    let what = format!("{devices} devices in {groups} groups on {nodes} nodes");
                    report.not_run(&what, &format!("{error:#}"));
                }
            }
        }
        if let Some((_, values)) = self.sizes.iter().find(|(known, _)| *known == size) {
            // The workload is always the number of devices, even when groups or nodes vary.
            report.row(count, size.devices as f64, values.clone());
        }
    }
}
