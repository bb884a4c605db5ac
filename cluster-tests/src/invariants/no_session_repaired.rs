//! A node's session table never disagrees with its connections or the registry.

use super::Violation;
use crate::Series;

const NAME: &str = "no_session_repaired";
const REPAIRS: &str = "rollcall_device_session_repairs_total";

/// Checks that the node's audit has had nothing to repair.
pub fn no_session_repaired(node: &str, metrics: &str) -> Option<Violation> {
    let repairs = Series::sum(metrics, REPAIRS);
    (repairs > 0.0).then(|| Violation::of(NAME, format!("{node} has {REPAIRS} = {repairs}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_a_repair() {
        assert_eq!(REPAIRS, rollcall_router::metrics::SESSION_REPAIRS);
        assert_eq!(no_session_repaired("n1", &format!("{REPAIRS} 0\n")), None);
        assert!(no_session_repaired("n1", &format!("{REPAIRS} 1\n")).is_some());
    }
}
