//! Reads the CPU time of nodes from `/proc`.

use std::sync::Arc;

use anyhow::Context;
use rollcall_cluster_tests::Node;

/// Linux reports CPU time in hundredths of a second (`USER_HZ`), regardless of the kernel's tick
/// rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the total user and system CPU time of `nodes`, in seconds.
pub(crate) fn seconds(nodes: &[Arc<Node>]) -> anyhow::Result<f64> {
    let mut all = 0;
    for node in nodes {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", node.pid()?))?;
        let (_, fields) = stat.rsplit_once(')').context("unexpected format of /proc/PID/stat")?;
        let field = |at: usize| fields.split_whitespace().nth(at).and_then(|text| text.parse::<u64>().ok());
        // `utime` and `stime` are fields 14 and 15 of the whole line.
        all += field(11)
            .zip(field(12))
            .map(|(user, system)| user + system)
            .context("/proc/PID/stat has no CPU times")?;
    }
    Ok(all as f64 / TICKS_PER_SECOND)
}
