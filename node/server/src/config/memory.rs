//! Settings for the memory that a node holds for its clients.

use std::{fs, path::Path, sync::LazyLock};

use super::{BadValue, ConfigError, Layers, table, table::settings, value};
use crate::{limits::MIN_CLIENT_MEMORY_BYTES, platform};

settings! {
    Advanced CLIENT_MEMORY = "client_memory", "SIZE", Text("auto"),
        "Memory budget for the requests, replies, listings and events that the node holds for its clients. \
         From half of it on, the node refuses large calls and listings with OVERLOADED, and later all calls. \
         `auto` means a third of the cgroup's memory limit or, without one, an eighth of the machine's \
         memory, and at least 64MiB",
        "Leaves the rest to the registry, connections, socket buffers and the allocator";

    Advanced REPLY_MEMORY = "reply_memory", "SIZE", Text("auto"),
        "The part of `client_memory` for large replies that are arriving from this node's devices or wait for \
         a link. Beyond it, devices wait before they send more than the first 64 KiB of a reply. `auto` \
         means a third",
        "Replies that wait for a slow link then leave room for new calls";
}

/// The node's memory budgets, in bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MemoryLimits {
    pub clients: usize,
    /// The part for the large replies of local devices.
    pub replies: usize,
}

impl MemoryLimits {
    pub(super) fn from_layers(layers: &Layers) -> Result<Self, ConfigError> {
        let clients = layers.parsed(&table::CLIENT_MEMORY, |text| size(text, *AUTO_BYTES))?;
        Ok(Self { clients, replies: layers.parsed(&table::REPLY_MEMORY, |text| size(text, clients / 3))? })
    }
}

fn size(text: &str, auto: usize) -> Result<usize, BadValue> {
    if text == "auto" {
        Ok(auto)
    } else {
        value::size_bytes(text, 1 << 20, 1 << 40, "auto, or 1MiB to 1024GiB")
    }
}

static AUTO_BYTES: LazyLock<usize> = LazyLock::new(|| {
    let memberships = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    auto_bytes(cgroup_limit(Path::new("/sys/fs/cgroup"), &memberships), platform::machine_memory())
});

fn auto_bytes(cgroup: Option<usize>, machine: usize) -> usize {
    let share = cgroup.filter(|limit| *limit < machine).map_or(machine / 8, |limit| limit / 3);
    share.max(MIN_CLIENT_MEMORY_BYTES)
}

/// Returns the lowest memory limit of this process's cgroup and its ancestors, in cgroup v1 or v2. The
/// `sysinfo` crate would read only the root, and so miss the `MemoryMax` of a systemd unit.
fn cgroup_limit(root: &Path, memberships: &str) -> Option<usize> {
    let limit = |line: &str| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => (root.to_owned(), "memory.max"),
            "memory" => (root.join("memory"), "memory.limit_in_bytes"),
            _ => return None,
        };
        let read = |group: &Path| fs::read_to_string(root.join(group).join(file)).ok()?.trim().parse().ok();
        Path::new(group).ancestors().filter_map(read).min()
    };
    memberships.lines().filter_map(limit).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    fn limit(memberships: &str, files: &[(&str, &str)]) -> Option<usize> {
        let root = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        cgroup_limit(root.path(), memberships)
    }

    #[test]
    fn lowest_limit_above_the_process_applies() {
        assert_eq!(limit("0::/\n", &[("memory.max", "512\n")]), Some(512));
        assert_eq!(limit("0::/\n", &[("memory.max", "max\n")]), None);
        let nested =
            [("pods/memory.max", "700\n"), ("pods/a/memory.max", "max\n"), ("pods/b/memory.max", "1\n")];
        assert_eq!(limit("0::/pods/a\n", &nested), Some(700));
        // A container with cgroup v1 sees its own group at the root.
        let v1 = [("memory/memory.limit_in_bytes", "900\n")];
        assert_eq!(limit("5:cpu:/docker/a\n4:memory:/docker/a\n", &v1), Some(900));
    }

    #[test]
    fn budget_is_a_share_of_the_cgroup_or_of_the_machine() {
        let budget = |cgroup| auto_bytes(cgroup, 8_192 * MIB) / MIB;
        assert_eq!(
            [Some(768 * MIB), None, Some(usize::MAX), Some(96 * MIB)].map(budget),
            [256, 1_024, 1_024, 64]
        );
    }
}
