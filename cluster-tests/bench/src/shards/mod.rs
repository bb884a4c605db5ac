//! `bench shards`: an analytical model of clusters with more than one Raft group.
//!
//! It runs no measurements, but extrapolates from the results of other benchmarks. See
//! docs/internals/sharding.md for the conclusions.

mod measured;
mod model;
mod placement;

use clap::Args;

use self::model::{Design, World};
use crate::report::number;

/// The cluster to model.
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Number of registered devices.
    #[arg(long, default_value_t = 100_000_000)]
    devices: u64,
    /// Percentage of devices that are connected.
    #[arg(long, default_value_t = 20)]
    connected: u32,
    /// Number of nodes, spread over three zones.
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u16).range(6..))]
    nodes: u16,
    /// Memory of each node, in GiB.
    #[arg(long, default_value_t = 16)]
    memory: u32,
    /// Number of CPUs per node.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..))]
    processors: u32,
    /// Seed for the random placement of shards on nodes.
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// Number of Raft logs in the design that replicates all rows to all nodes.
const LOGS: usize = 16;
/// Number of Raft logs in the design where each node stores only its own shards, enough to spread
/// them evenly.
const SMALL_LOGS: usize = 1_024;

/// Returns a Markdown table of each design's resource requirements.
pub(crate) fn table(options: &Options) -> String {
    let world = World {
        devices: options.devices as f64,
        connected: f64::from(options.connected) / 100.0,
        nodes: usize::from(options.nodes),
        node_memory: f64::from(options.memory) * 1024.0 * 1024.0 * 1024.0,
        processors: f64::from(options.processors),
        seed: options.seed,
    };
    let designs = [Design::OneLog, Design::Logs(LOGS), Design::OwnNodes(SMALL_LOGS)];
    let mut rows = vec![
        format!(
            "| | at most | one log | {LOGS} logs, all rows on all nodes | {SMALL_LOGS} logs, rows on three nodes |"
        ),
        "|---|---|---|---|---|".to_owned(),
    ];
    let needs = designs.map(|design| design.needs(&world));
    for (at, first) in needs[0].iter().enumerate() {
        let cells = needs.map(|needs| match needs[at] {
            need if need.used() > 1.0 => format!("**{}**", number(need.needed)),
            need => number(need.needed),
        });
        let (what, unit, limit) = (first.what, first.unit, number(first.allowed));
        rows.push(format!("| {what}, {unit} | {limit} | {} |", cells.join(" | ")));
    }
    let asked = designs.map(|design| design.asked(&world));
    for (at, (what, _)) in asked[0].iter().enumerate() {
        rows.push(format!("| {what} | | {} |", asked.map(|asked| asked[at].1.to_string()).join(" | ")));
    }
    let bounds = designs.map(|design| design.max_devices(&world));
    let served = bounds.map(|(devices, _)| number(devices / 1e6));
    rows.push(format!("| **devices until something fails**, millions | | {} |", served.join(" | ")));
    rows.push(format!("| what fails first | | {} |", bounds.map(|(_, what)| what).join(" | ")));
    rows.join("\n")
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Debug, Parser)]
    struct Command {
        #[command(flatten)]
        options: Options,
    }

    #[test]
    fn sharding_doc_contains_current_model_table() {
        let page = include_str!("../../../../docs/internals/sharding.md");
        let table = table(&Command::parse_from(["shards"]).options);
        assert!(page.contains(&table), "docs/internals/sharding.md lacks this table:\n{table}");
    }
}
