//! Every registered session is held by exactly one node.

use super::Violation;
use crate::Series;

const NAME: &str = "sessions_held_once";
/// Gauges of the sessions that a node holds: connected, or waiting for the device to resume.
const HELD: [&str; 2] = ["rollcall_device_sessions", "rollcall_device_sessions_away"];
const REGISTERED: &str = "rollcall_registry_sessions";

/// Checks that the total number of held sessions equals the number in each node's registry. A
/// session held twice makes the total too high, and an orphaned one too low. `pages` pairs node
/// names with their metrics. Call this after the cluster has recovered.
pub fn sessions_held_once(pages: &[(String, String)]) -> Vec<Violation> {
    let held = |page: &str| HELD.iter().map(|name| Series::sum(page, name)).sum::<f64>();
    let all: f64 = pages.iter().map(|(_, page)| held(page)).sum();
    let wrong = pages.iter().filter(|(_, page)| Series::sum(page, REGISTERED) != all);
    wrong
        .map(|(node, page)| {
            let registered = Series::sum(page, REGISTERED);
            Violation::of(
                NAME,
                format!("{node} has {registered} sessions in its registry, but the nodes hold {all}"),
            )
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn page(node: &str, held: u32, away: u32, registered: u32) -> (String, String) {
        let [sessions, gone] = HELD;
        (node.into(), format!("{sessions} {held}\n{gone} {away}\n{REGISTERED} {registered}\n"))
    }

    #[test]
    fn detects_session_with_two_holders_or_none() {
        assert_eq!(sessions_held_once(&[page("n1", 2, 1, 5), page("n2", 2, 0, 5)]), []);
        assert_eq!(sessions_held_once(&[page("n1", 3, 1, 5), page("n2", 2, 0, 5)]).len(), 2);
        assert_eq!(sessions_held_once(&[page("n1", 2, 0, 5), page("n2", 2, 0, 5)]).len(), 2);
    }
}
