//! After recovery, with no calls in flight, all tables of pending work are empty.

use super::Violation;
use crate::Series;

const NAME: &str = "tables_empty";
/// Names of the gauges that track pending calls.
pub const PENDING_CALLS: [&str; 7] = [
    "rollcall_calls_in_flight",
    "rollcall_oldest_call_seconds",
    "rollcall_broadcasts",
    "rollcall_device_calls",
    "rollcall_orphaned_calls",
    "rollcall_held_replays",
    "rollcall_idempotent_runs",
];

/// Checks that every gauge of pending calls is present in `metrics` and is zero.
pub fn tables_empty(node: &str, metrics: &str) -> Vec<Violation> {
    let is_pending = |name: &&str| {
        let mut series = Series::of_page(metrics).filter(|series| series.name == *name).peekable();
        series.peek().is_none() || series.any(|series| series.value != 0.0)
    };
    let violation = |name| Violation::of(NAME, format!("{node} has {name} = {}", Series::sum(metrics, name)));
    PENDING_CALLS.into_iter().filter(is_pending).map(violation).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a metrics page with all gauges, in which `name` is set to `value`.
    fn page(name: &str, value: u32) -> String {
        let line = |gauge: &str| format!("{gauge} {}\n", if gauge == name { value } else { 0 });
        PENDING_CALLS.map(line).concat()
    }

    #[test]
    fn detects_each_nonzero_pending_gauge() {
        for gauge in PENDING_CALLS {
            assert_eq!(tables_empty("n1", &page(gauge, 0)), []);
            assert_eq!(tables_empty("n1", &page(gauge, 2)).len(), 1, "{gauge}");
        }
    }

    #[test]
    fn missing_gauge_is_a_violation() {
        assert_eq!(tables_empty("n1", "up 1\n").len(), PENDING_CALLS.len());
    }
}
