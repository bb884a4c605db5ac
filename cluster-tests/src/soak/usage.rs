//! Samples a node's memory, open files, tasks, pending work and disk usage.

use std::fmt;

use anyhow::ensure;

use crate::{
    Node, Series,
    host::footprint::{directory_bytes, open_files, resident_bytes},
    invariants::PENDING_CALLS,
};

/// A resource of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Resource {
    /// The resident set, in bytes.
    Memory,
    /// Allocated heap memory, in bytes. Only nodes built with jemalloc report it; otherwise it is
    /// zero.
    Heap,
    /// Open files and sockets.
    OpenFiles,
    /// Tasks of the node's runtime.
    Tasks,
    /// Calls, broadcasts, connections, sessions and records left over from departed callers and
    /// devices.
    Pending,
    /// The size of the data directory, in bytes.
    Data,
    /// The size of the process's log, in bytes.
    Log,
    /// The memory charged to device commands, including ended ones, in bytes.
    Commands,
}

impl Resource {
    /// All resources, in discriminant order.
    pub const ALL: [Self; 8] = [
        Self::Memory,
        Self::Heap,
        Self::OpenFiles,
        Self::Tasks,
        Self::Pending,
        Self::Data,
        Self::Log,
        Self::Commands,
    ];

    /// Formats a value of this resource for display.
    pub fn show(self, value: u64) -> String {
        match self {
            Self::Memory | Self::Heap | Self::Data | Self::Log | Self::Commands => {
                format!("{:.1} MiB", value as f64 / f64::from(1 << 20))
            }
            Self::OpenFiles | Self::Tasks | Self::Pending => value.to_string(),
        }
    }
}

impl fmt::Display for Resource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Memory => "resident memory",
            Self::Heap => "heap",
            Self::OpenFiles => "open files",
            Self::Tasks => "tasks",
            Self::Pending => "pending",
            Self::Data => "data directory",
            Self::Log => "log",
            Self::Commands => "command storage",
        })
    }
}

const HEAP: &str = "process_heap_bytes";
const COMMANDS: &str = "rollcall_device_commands_bytes";
const TASKS: &str = "rollcall_runtime_tasks";
/// The gauges that count towards [`Resource::Pending`], in addition to the gauges of pending calls.
/// Without devices and callers, each is zero.
const PENDING: [&str; 8] = [
    "rollcall_device_commands_open",
    "rollcall_mqtt_connections",
    "rollcall_connections_waiting",
    "rollcall_device_sessions",
    "rollcall_device_sessions_away",
    "rollcall_devices_ejected",
    "rollcall_registry_sessions",
    "rollcall_registry_devices",
];

/// One sample of a node's resource usage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeUsage {
    pub node: String,
    /// The process id, which changes on restart.
    pub pid: u32,
    /// The pending gauges that are not zero.
    pub pending: Vec<String>,
    pub(super) values: [u64; Resource::ALL.len()],
}

impl NodeUsage {
    /// Takes a sample.
    pub async fn measure(node: &Node) -> anyhow::Result<Self> {
        let page = node.metrics().await?;
        let pid = node.pid()?;
        let gauges = PENDING_CALLS.iter().chain(&PENDING);
        let heap = cfg!(feature = "jemalloc").then_some(&HEAP);
        for name in gauges.clone().chain(&[TASKS, COMMANDS]).chain(heap) {
            // Check that the gauges exist, because a renamed gauge would silently read as zero.
            ensure!(
                Series::of_page(&page).any(|series| series.name == *name),
                "{} does not export the metric {name}",
                node.name
            );
        }
        let gauge = |name: &str| Series::sum(&page, name) as u64;
        let above_zero = gauges.map(|name| (name, gauge(name))).filter(|(_, value)| *value > 0);
        let (pending, counts): (Vec<_>, Vec<_>) =
            above_zero.map(|(name, value)| (format!("{name} {value}"), value)).unzip();
        let values = [
            resident_bytes(pid)?,
            gauge(HEAP),
            open_files(pid)?,
            gauge(TASKS),
            counts.iter().sum(),
            directory_bytes(&node.data_dir)?,
            node.log_bytes()?,
            gauge(COMMANDS),
        ];
        Ok(Self { node: node.name.clone(), pid, pending, values })
    }

    pub fn of(&self, resource: Resource) -> u64 {
        self.values[resource as usize]
    }

    /// Returns the non-zero pending gauges, prefixed with the node's name.
    pub(super) fn left_behind(&self) -> impl Iterator<Item = String> + '_ {
        self.pending.iter().map(|gauge| format!("{}: {gauge}", self.node))
    }

    /// Keeps the minimum of each resource, to exclude transient usage such as the scrape's
    /// connection.
    pub(super) fn least(&mut self, later: Self) {
        for (kept, value) in self.values.iter_mut().zip(later.values) {
            *kept = value.min(*kept);
        }
        self.pending = later.pending;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resource_order_matches_discriminants() {
        for (index, resource) in Resource::ALL.into_iter().enumerate() {
            assert_eq!(resource as usize, index, "{resource}");
        }
    }
}
