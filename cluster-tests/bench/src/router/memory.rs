//! Reads the memory usage of nodes.

use rollcall_cluster_tests::{Node, host::footprint::resident_bytes};

/// Returns the resident set size of `node`, in bytes.
pub(crate) fn of(node: &Node) -> anyhow::Result<f64> {
    Ok(resident_bytes(node.pid()?)? as f64)
}
